"""The shortcuts of Kueue's scheduling cycles against cycles that assign flavors to every head."""

from random import Random

import pytest

from k8slab.domain.kueue import scheduler
from k8slab.domain.kueue.config import FAIR_STRATEGIES, ClusterQueue, Flavor, KueueConfig, Quota, ResourceGroup
from k8slab.domain.kueue.quota import PodSet, Workload


def decisions(seed):
    random = Random(seed)
    pick, queues = random.choice, {}
    for name in "abcd":
        flavors = pick([("x",), ("x", "y")])
        queues[name] = ClusterQueue(
            name,
            pick(["one", "one", "two"]),
            (ResourceGroup(("cpu",), flavors),),
            tuple(Quota(flavor, "cpu", pick([2, 6]), pick([None, 3]), pick([None, 1])) for flavor in flavors),
            is_strict=random.random() < 0.3,
            within_queue=pick(["Never", "LowerPriority", "LowerOrNewerEqualPriority"]),
            reclaim=pick(["Never", "LowerPriority", "Any"]),
            stops_at_preemption=pick([False, True]),
        )
    config = KueueConfig({"x": Flavor(), "y": Flavor()}, {}, queues, {}, {}, pick([(), FAIR_STRATEGIES]))
    kueue, unfinished = scheduler.KueueScheduler(config, pick([0, 2])), []
    for now in range(80):
        admitted = [workload for workload in unfinished if workload.usage is not None]
        if admitted and random.random() < 0.6:
            unfinished.remove(done := pick(admitted))
            kueue.finish(done, now)
        pod_sets = tuple(PodSet(name, 1, (("cpu", random.randint(1, 6)),)) for name in pick(["m", "m", "m", "mw"]))
        unfinished.append(Workload(now, kueue.queues[pick("abcd")], pick([0, 0, 1]), now, pod_sets))
        kueue.submit(unfinished[-1], now)
        kueue.run(now)
    return [(event.time_ns, event.kind, event.workload.number, event.flavors, event.reason) for event in kueue.log]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20))
def test_skipping_heads_that_surely_fail_changes_no_decision(seed, monkeypatch):
    fast = decisions(seed)
    monkeypatch.setattr(scheduler, "leading_failures", lambda queue, workloads: 0)
    assert fast == decisions(seed)
    assert any(kind == "admit" for _, kind, *_ in fast)
