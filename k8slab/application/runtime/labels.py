"""The labels that controllers put on pods."""

from typing import Final

from k8slab.domain.cluster.pod_spec import WORKLOAD as WORKLOAD

# The revision of the template that a pod was created from. The first revision of a workload has no label.
REVISION: Final = "k8slab.io/revision"
# A pod's terminationGracePeriodSeconds, if it has its own.
GRACE_SECONDS: Final = "k8slab.io/termination-grace-seconds"
# A digest of the whole template, so that a change to a field without a column, such as env, also starts a rollout.
TEMPLATE_DIGEST: Final = "k8slab.io/template-digest"
