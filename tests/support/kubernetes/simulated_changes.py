"""The two steady states of a change, for tests of the modules that find harm in them."""

import k8slab
from k8slab.operations.what_if.baseline import adopt_for_steady_state
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.findings.simulated_change import Side, SimulatedChange
from k8slab.operations.what_if.outcomes import Comparison
from k8slab.operations.what_if.rollouts import rollout_table


def simulated(objects, **fields):
    """Simulate a change in one order of placement. `fields` are those of `Change`."""
    change = Change(**fields)
    baseline = k8slab.ClusterWhatIf(objects, progress=False)._baseline()
    manifests = change.manifests(baseline.dump)
    dump = change.edited(baseline.dump, (), manifests)
    applies_policy = dump.descheduler_policy is not baseline.dump.descheduler_policy
    adoption = adopt_for_steady_state(dump, baseline.adoption, descheduler=applies_policy)
    before = baseline.steady_state()
    after = baseline.settle(change, dump, adoption)
    comparison = Comparison(before, after)
    return SimulatedChange(
        before=Side(baseline.dump, baseline.adoption, before),
        after=Side(dump, adoption, after),
        manifests=() if manifests is None else manifests.not_refused,
        comparison=comparison,
        outcomes=comparison.outcomes(),
        rollouts=rollout_table(before, after, None),
    )
