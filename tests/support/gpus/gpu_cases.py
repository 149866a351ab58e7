"""Hypothesis strategies for GPU nodes and pods."""

from hypothesis import strategies as st

from tests.reference import naive_gpu as naive

MODELS = ("T4", "P100")
SHAPES = st.tuples(
    st.sampled_from([0, 1000, 4000, 4000, 9000, 32_000]),
    st.sampled_from([(0, 0), (1, 1), (100, 1), (460, 1), (500, 1), (999, 1), (1000, 1), (1000, 2), (1000, 4)]),
    st.sampled_from(["", "", "T4", "T4|P100|P100"]),
).map(lambda drawn: (drawn[0], *drawn[1], drawn[2] if drawn[1][1] else ""))
NODES = st.lists(
    st.tuples(st.sampled_from([8000, 40_000, 128_000]), st.integers(0, 8), st.integers(1, 8), st.integers(0, 1)),
    min_size=1,
    max_size=6,
)
CASES = st.tuples(
    NODES,
    st.lists(SHAPES, min_size=1, max_size=6, unique=True).flatmap(
        lambda shapes: st.tuples(
            st.just(shapes),
            st.lists(st.tuples(st.integers(0, len(shapes) - 1), st.integers(0, 4)), max_size=30),
            st.lists(st.integers(1, 40), min_size=len(shapes), max_size=len(shapes)),
        )
    ),
)


def pod_of(shape, memory=0):
    cpu, milli, count, spec = shape
    accepted = [m for m, model in enumerate(MODELS) if not spec or model in spec.split("|")]
    return naive.Pod(cpu, memory, milli, count, frozenset(accepted))
