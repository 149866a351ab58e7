"""Generated inputs for the kernels that fit pods into free capacity."""

from typing import Any

from hypothesis import strategies as st


def fits(request, free):
    return all(want == 0 or want <= has for want, has in zip(request, free, strict=True))


@st.composite
def refit_cases(draw: Any) -> tuple[Any, ...]:
    nodes, pods, kinds = draw(st.integers(0, 6)), draw(st.integers(0, 9)), draw(st.integers(1, 4))
    amounts = st.lists(st.integers(0, 5), min_size=3, max_size=3)
    request = draw(st.lists(amounts, min_size=kinds, max_size=kinds))
    free = draw(st.lists(st.lists(st.integers(-2, 9), min_size=3, max_size=3), min_size=nodes, max_size=nodes))
    yes = st.lists(st.booleans(), min_size=nodes, max_size=nodes)
    allowed = draw(st.lists(yes, min_size=kinds, max_size=kinds))
    classes = draw(st.lists(st.integers(0, kinds - 1), min_size=pods, max_size=pods))
    where = draw(st.lists(st.integers(0, nodes - 1), min_size=pods, max_size=pods)) if nodes else []
    return request, free, allowed, classes if nodes else [], where, draw(yes)
