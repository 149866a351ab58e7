"""The victims of a preemption against those of a search without shortcuts."""

from random import Random

import pytest

from k8slab.domain.kueue.config import FAIR_STRATEGIES, Cohort, PreemptionPolicy
from k8slab.domain.kueue.preemption import find_victims
from tests.reference import naive_kueue_victims
from tests.support.kueue.queues import admit, queue, scheduler, submit


def full_tree(random, strategies):
    pick = random.choice
    queues = [
        queue(
            name,
            pick([1, 3, 6]),
            pick(["one", "two", "all"]),
            lending=pick([None, None, 2]),
            within_queue=pick(list(PreemptionPolicy)[:3]),
            reclaim=pick([*PreemptionPolicy, PreemptionPolicy.ANY, PreemptionPolicy.ANY]),
            borrow_threshold=pick([None, None, 0, 1]),
        )
        for name in "abcd"
    ]
    kueue = scheduler(*queues, cohorts=[Cohort("one", "all"), Cohort("two", "all")], strategies=strategies)
    for name in random.choices("aabbbcd", k=16):
        if kueue.queues[name].fits({0: (cpu := pick([1, 1, 2, 3]))}):
            workload = admit(kueue, name, cpu, pick([0, 1, 2]), pick([0, 1, 2]))
            if random.random() < 0.1:
                workload.queue.preempt(workload)
    return kueue


@pytest.mark.mostly_long
@pytest.mark.parametrize("strategies", [(), FAIR_STRATEGIES, FAIR_STRATEGIES[:1], FAIR_STRATEGIES[1:]])
def test_search_equals_the_naive_one(strategies):
    random = Random(len(strategies))
    successes = 0
    for _ in range(30 if strategies else 60):
        kueue = full_tree(random, strategies)
        for name in "abcd" * 2:
            wanted = {0: random.randint(1, 5)}
            preemptor = submit(kueue, name, wanted[0], random.randint(0, 2), now_ns=1)
            if not preemptor.queue.fits(wanted):
                victims = find_victims(preemptor, wanted, (0,), strategies)
                assert victims == naive_kueue_victims.find_victims(preemptor, wanted, (0,), strategies)
                successes += bool(victims)
    assert successes > 30
