"""The runs of a small cluster with and without a change, which take less time than a whole answer."""

from k8slab.domain.notices import collected_warnings
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.evaluation import Evaluation
from k8slab.operations.what_if.findings.table import failing_kinds
from k8slab.operations.what_if.questions import ClusterWhatIf


def baseline_of(*objects):
    """Return the cluster without a change. Nothing is simulated yet."""
    with collected_warnings():
        return ClusterWhatIf(list(objects), progress=False)._baseline()


def evaluation_of(baseline, fail_on="default", **change):
    """Return a change whose edits are made. Nothing is simulated yet."""
    with collected_warnings():
        return Evaluation(baseline, Change(**change), failing_kinds(fail_on))


def settled(baseline, **change):
    """Return the state in which the cluster comes to rest after a change."""
    edited = evaluation_of(baseline, **change).as_baseline()
    return baseline.settle(Change(**change), edited.dump, edited.adoption)
