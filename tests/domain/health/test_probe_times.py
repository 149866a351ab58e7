"""Closed-form probe outcomes against probe workers that are stepped period by period."""

from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.health.probe_times import ContainerHistory, ProbeOutcome, Probes, predict_probe_outcome
from k8slab.domain.health.probes import Probe, ProbeKind, ProbeObservation, ProbeResult, ProbeWorker, step
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError

HORIZON = 400


def stepped(probes: Probes, life: ContainerHistory) -> ProbeOutcome:
    """Step all three workers second by second, as the kubelet does."""
    probe_of = {kind: getattr(probes, kind.value) for kind in ProbeKind}
    workers = {kind: ProbeWorker() for kind, probe in probe_of.items() if probe is not None}
    seen: set[ProbeKind] = set()
    started = probes.startup is None
    ready: list[tuple[int, bool]] = []
    # The workers whose ticker has fired, and since when a worker has waited for an answer.
    ticked: set[ProbeKind] = set()
    waiting_since: dict[ProbeKind, int] = {}
    if started and probes.readiness is None:
        ready.append((life.started_ns, True))
    for second in range(HORIZON):
        now = second * SECOND_NS
        was_started = started
        well = life.up_ns <= now and not life.unhealthy_ns <= now < life.recovered_ns
        hangs = life.hangs and life.up_ns <= now and not well
        # In one second, a worker can end a probe, make an overdue one, and make that of the present tick.
        for kind, turn in product(workers, ("answer", "overdue", "tick")):
            probe = probe_of[kind]
            if turn == "answer":
                if kind not in waiting_since or (hangs and second < waiting_since[kind] + probes.timeout_seconds):
                    continue
                del waiting_since[kind]
            else:
                if turn == "tick" and now >= life.started_ns:
                    is_due = (now - life.worker_ns) % (probe.period_seconds * SECOND_NS) == 0
                    ticked |= {kind} if is_due else set()
                if kind not in ticked or kind in waiting_since:
                    continue
                ticked.remove(kind)
                is_enabled = now - life.started_ns >= probe.initial_delay_seconds * SECOND_NS
                if hangs and is_enabled and was_started != (kind is ProbeKind.STARTUP):
                    waiting_since[kind] = second
                    continue
            before = workers[kind]
            observation = ProbeObservation(
                ProbeResult.SUCCESS if well else ProbeResult.FAILURE,
                new_container=kind not in seen,
                container_age_seconds=(now - life.started_ns) // SECOND_NS,
                started=was_started,
            )
            seen.add(kind)
            after = workers[kind] = step(probe, before, observation)
            if kind is ProbeKind.STARTUP and after.state is ProbeResult.SUCCESS and not started:
                started = True
                if probes.readiness is None:
                    ready.append((now, True))
            if kind is ProbeKind.READINESS and after.state is not (before.state or ProbeResult.FAILURE):
                ready.append((now, after.state is ProbeResult.SUCCESS))
            if kind is not ProbeKind.READINESS and after.state is ProbeResult.FAILURE:
                return ProbeOutcome(tuple(c for c in ready if c[0] < now), now, kind)
    return ProbeOutcome(tuple(ready), NEVER, None)


def probe(kind: ProbeKind):
    thresholds = st.integers(1, 4)
    return st.none() | st.builds(
        Probe,
        kind=st.just(kind),
        initial_delay_seconds=st.integers(0, 15),
        success_threshold=thresholds if kind is ProbeKind.READINESS else st.just(1),
        failure_threshold=thresholds,
        period_seconds=st.integers(1, 9),
    )


@st.composite
def container_histories(draw):
    worker = draw(st.integers(0, 20))
    started = worker + draw(st.integers(0, 20))
    up = started + draw(st.integers(0, 40))
    ill = draw(st.none() | st.integers(0, 60))
    well = None if ill is None else draw(st.none() | st.integers(0, 40))
    ill_ns = NEVER if ill is None else (up + ill) * SECOND_NS
    well_ns = NEVER if well is None else ill_ns + well * SECOND_NS
    return ContainerHistory(
        worker * SECOND_NS, started * SECOND_NS, up * SECOND_NS, ill_ns, well_ns, draw(st.booleans())
    )


@pytest.mark.long
@given(
    st.builds(
        Probes, probe(ProbeKind.STARTUP), probe(ProbeKind.LIVENESS), probe(ProbeKind.READINESS), st.integers(1, 20)
    ),
    container_histories(),
)
def test_predicted_outcome_matches_stepped_workers(probes, life):
    assert predict_probe_outcome(probes, life) == stepped(probes, life)


def test_predicted_outcome_matches_worked_example():
    probes = Probes(
        liveness=Probe(ProbeKind.LIVENESS, period_seconds=10, failure_threshold=3),
        readiness=Probe(ProbeKind.READINESS, period_seconds=5, failure_threshold=2),
    )
    s = SECOND_NS
    # Up at 12 s and ready at 15 s. Unhealthy from 61 s: readiness fails at 65 and 70, liveness at 70, 80 and 90.
    found = predict_probe_outcome(probes, ContainerHistory(0, 0, 12 * s, 61 * s))
    assert found == ProbeOutcome(((15 * s, True), (70 * s, False)), 90 * s, ProbeKind.LIVENESS)


@pytest.mark.parametrize(
    ("timeout_s", "hang_s", "kill_s"),
    [(1, 999, 65 + 2 * 5 + 1), (5, 999, 65 + 3 * 5), (30, 999, 65 + 3 * 30), (30, 90, None), (1, 90, 76)],
)
def test_probe_of_a_hung_container_takes_its_timeout(timeout_s, hang_s, kill_s):
    probes = Probes(liveness={"period_seconds": 5}, timeout_seconds=timeout_s)
    history = ContainerHistory(0, 0, 0, 61 * SECOND_NS, (61 + hang_s) * SECOND_NS, hangs=True)
    assert predict_probe_outcome(probes, history).kills_ns == (NEVER if kill_s is None else kill_s * SECOND_NS)


def test_probe_of_a_starting_container_fails_at_once():
    probes = Probes(liveness={"period_seconds": 5}, timeout_seconds=30)
    assert predict_probe_outcome(probes, ContainerHistory(0, 0, 60 * SECOND_NS, hangs=True)).kills_ns == 10 * SECOND_NS


def test_liveness_kills_slow_container_without_startup_probe():
    probes = Probes(liveness=Probe(ProbeKind.LIVENESS))
    assert predict_probe_outcome(probes, ContainerHistory(0, 0, 60 * SECOND_NS)).kills_ns == 20 * SECOND_NS
    patient = Probes(Probe(ProbeKind.STARTUP, failure_threshold=30), Probe(ProbeKind.LIVENESS))
    assert predict_probe_outcome(patient, ContainerHistory(0, 0, 60 * SECOND_NS)) == ProbeOutcome(
        ((60 * SECOND_NS, True),), NEVER, None
    )


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: Probes(startup=Probe(ProbeKind.LIVENESS)), "got a liveness probe; expected a startup probe"),
        (lambda: Probes(latency_seconds=2), r"latency_seconds=2, timeout_seconds=1; .* every probe would fail"),
    ],
)
def test_invalid_probes_are_rejected(make, message):
    with pytest.raises(InputError, match=message):
        make()
