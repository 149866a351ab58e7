"""Groups the pods of a cluster state into classes, so that a score index needs only one column for each class.

Two pods are in one class if they agree in everything that the policy reads of them, which is the class's key. That is
their requests, tolerations and spec. Once any pod has a label selector, the namespace and the selected labels count
too. One pod of each class, its sample, stands for the class when the index is built.
"""

import numpy as np

from k8slab.domain.arrays import NO_ROWS, Ints, Mask
from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.incremental.node_classes import (
    depends_on_other_pods,
    selector_label_keys,
)
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.pod_class_index import ClassKey, KeyColumns, PodClassIndex
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import SchedulingSnapshot


class IndexClasses(PodClassIndex):
    """Classifies the pods of a state on demand, by all that a policy reads of them.

    An empty class is reused, because the index keeps a copy of its sample, and a new class would need a rebuild.

    reads_priority : whether a per-node plugin reads the priority of pods
    version        : grows whenever an index of these classes must be built again
    ignores_unscored : see `depends_on_other_pods`
    """

    ignores_unscored = False

    def __init__(self, policy: Policy, state: ClusterStatePort, *, reads_priority: bool) -> None:
        super().__init__(self._policy_inputs, reuses_empty=True)
        self.reads_priority = reads_priority
        self.version = 0
        self._policy = policy
        self._state = state
        # The pods before this row have been classified, unless they were bound or have been updated.
        self._classified = 0
        # The number of distinct specs at the last `_read_specs`, and whether a pod has been updated since then.
        self._spec_count = -1
        self._may_have_new_specs = False
        # The label keys that selectors read, or None if no pod has a selector.
        self._labels: tuple[str, ...] | None = None
        # By class: whether its pods depend on other pods. This holds for the known specs and these API objects.
        self._depends_on_others: dict[ClassKey, bool] = {}
        self._objects: object = None

    @property
    def has_selectors(self) -> bool:
        """Whether pods are selected by their labels, which are then a part of the key."""
        return self._labels is not None

    def of(self, rows: Ints) -> Ints:
        """Return the classes of these pods, int64[n], and classify the pods that have none."""
        pod_count = self._state.pod_count
        if pod_count > self._classified:
            self.make_room(pod_count)
            # Classify future arrivals too, so that the index is rebuilt once instead of in every interval.
            pods = self._unclassified_pods()
            was_cleared = self._read_specs(pods)
            if was_cleared:  # The keys have changed, so the earlier pods have lost their classes too.
                pods = self._unclassified_pods()
            self._add(pods)
            self._classified = pod_count
        # A pod still has no class (-1) if it was bound at the time, or has been updated.
        classes = self.class_of[rows]
        if self._may_have_new_specs or np.count_nonzero(classes < 0):
            pods = self._state.pod_columns(rows[classes < 0])
            was_cleared = self._read_specs(pods)
            if was_cleared:
                return self.of(rows)
            self._add(pods)
            classes = self.class_of[rows]
        return classes

    def forget(self, rows: Ints) -> None:
        """Take updated pods out of their classes."""
        self._may_have_new_specs = True
        super().forget(rows)

    def dependent(self, snapshot: SchedulingSnapshot) -> Mask:
        """Return bool[K]: the classes whose placement can depend on other pods, given a snapshot of the samples."""
        known = self._depends_on_others
        if snapshot.nodes.objects is not self._objects:
            self._objects = snapshot.nodes.objects
            known.clear()
        new = {key: number for number, key in enumerate(self.keys) if key not in known}
        results = depends_on_other_pods(self._policy, snapshot, [*new.values()], self.ignores_unscored)
        known.update(zip(new, results, strict=True))
        return np.array([known[key] for key in self.keys], dtype=np.bool_)

    def _add(self, pods: PodColumns) -> None:
        new_samples = self.classify(pods)
        if new_samples:
            self.version += 1

    def _policy_inputs(self, pods: PodColumns) -> KeyColumns:
        """Return the columns that make up the key of a class."""
        columns = [*pods.requests.T, pods.tolerations.codes, pods.specs.codes, model_codes(pods)]
        if self.reads_priority:
            columns.append(pods.priority)
        if self._labels is not None:
            columns.append(pods.namespaces.codes)
            columns += [pods.labels[key].codes for key in self._labels if key in pods.labels]
        return columns

    def _unclassified_pods(self) -> PodColumns:
        """Return the pods added since the last classification, except bound ones, which are rarely scheduled again."""
        (unbound,) = (self._state.pod_node[self._classified :] < 0).nonzero()
        return self._state.pod_columns(unbound + self._classified)

    def _read_specs(self, pods: PodColumns) -> bool:
        """Look for new specs in these columns. Return whether their selectors have changed the key of all classes."""
        self._may_have_new_specs = False
        if len(pods.specs.values) == self._spec_count:
            return False
        self._spec_count = len(pods.specs.values)
        # A new spec can make the pods of known classes depend on other pods.
        self.version += 1
        self._depends_on_others.clear()
        labels = selector_label_keys(self._policy, self._state.node_columns(), pods.take(NO_ROWS))
        if labels == self._labels:
            return False
        self._labels = labels
        self._classified = 0
        self.clear()
        return True
