"""The shortcuts of Kueue's scheduling cycles against cycles that search victims for every head, among all workloads."""

from random import Random

import pytest

from k8slab.domain.kueue import flavors, scheduler
from k8slab.domain.kueue.config import FAIR_STRATEGIES, ClusterQueue, Cohort, Flavor, KueueConfig, Quota, ResourceGroup
from k8slab.domain.kueue.explanation import PastScheduler, why_pending
from k8slab.domain.kueue.quota import PodSet, Workload
from tests.reference import naive_kueue_victims

STRATEGIES = [(), (), (), FAIR_STRATEGIES, FAIR_STRATEGIES, FAIR_STRATEGIES[:1], FAIR_STRATEGIES[1:]]


def random_config(random):
    pick = random.choice
    resources = pick([("cpu",), ("cpu", "memory"), ("cpu", "memory", "pods")])
    queues = {}
    for name in "abcd":
        names = pick([("x",), ("x",), ("x", "y")])
        pairs = [(flavor, resource) for flavor in names for resource in resources]
        queues[name] = ClusterQueue(
            name,
            pick(["one", "one", "two"]),
            (ResourceGroup(resources, names),),
            tuple(Quota(*pair, pick([2, 6, 9]), pick([None, None, 3]), pick([None, None, 1])) for pair in pairs),
            weight=pick([1, 1, 2, 0]),
            is_strict=random.random() < 0.2,
            within_queue=pick(["Never", "Never", "LowerPriority", "LowerOrNewerEqualPriority"]),
            reclaim=pick(["Never", "LowerPriority", "Any", "Any"]),
            borrow_threshold=pick([None, None, 0, 1]),
            stops_at_preemption=pick([False, True]),
            prefers_preemption=random.random() < 0.2,
        )
    parent = pick(["", "root"])
    cohorts = {name: Cohort(name, parent, quotas=pick([(), (Quota("x", "cpu", 3),)])) for name in ("one", "two")}
    return KueueConfig({"x": Flavor(), "y": Flavor()}, cohorts, queues, {}, {}, pick(STRATEGIES))


def random_run(seed):
    random = Random(seed)
    pick = random.choice
    config = random_config(random)
    resources = [name for name in config.cluster_queues["a"].groups[0].resources if name != "pods"]
    kueue = scheduler.KueueScheduler(config, pick([0, 2]))
    unfinished = []
    for now in range(70):
        admitted = [workload for workload in unfinished if workload.usage is not None]
        if admitted and random.random() < 0.6:
            unfinished.remove(done := pick(admitted))
            kueue.finish(done, now)
        pod_sets = tuple(
            PodSet(name, pick([1, 2]), tuple((resource, pick([1, 1, 2, 3, 6])) for resource in resources))
            for name in pick(["m", "m", "m", "mw"])
        )
        unfinished.append(Workload(now, kueue.queues[pick("abcd")], pick([0, 0, 1, 2]), now, pod_sets))
        kueue.submit(unfinished[-1], now)
        kueue.run(now)
    return kueue, unfinished


def decisions(seed):
    kueue, _ = random_run(seed)
    return [(event.time_ns, event.kind, event.workload.number, event.flavors, event.reason) for event in kueue.log]


@pytest.mark.long
@pytest.mark.ci_cases(12)
@pytest.mark.parametrize("seed", range(30))
def test_bounds_and_skipped_heads_change_no_decision(seed, monkeypatch):
    fast = decisions(seed)
    monkeypatch.setattr(scheduler, "leading_failures", lambda *_: 0)
    monkeypatch.setattr(scheduler, "lacks_quota", lambda *_, **__: False)
    monkeypatch.setattr(flavors, "find_victims", naive_kueue_victims.find_victims)
    assert fast == decisions(seed)
    assert any(kind == "admit" for _, kind, *_ in fast)


@pytest.mark.mostly_long
@pytest.mark.ci_cases(7)
@pytest.mark.parametrize("seed", range(10))
def test_final_state_explains_waits_as_the_replayed_log_does(seed):
    kueue, unfinished = random_run(seed)
    past, names = PastScheduler(kueue), [str(number) for number in range(70)]
    past.seek(70)
    pending = [workload for workload in unfinished if workload.usage is None]
    assert pending
    for workload in pending:
        assert why_pending(kueue, workload, names) == why_pending(
            past.scheduler, past.workloads[workload.number], names
        )
