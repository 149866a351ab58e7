"""`Kueue`: the quotas and queues that admit the jobs of a simulation."""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.sources import UNNAMED, Source
from k8slab.datasets.kueue.manifests import CONFIG_KINDS, read_config
from k8slab.domain.kueue.config import WaitForPodsReady
from k8slab.domain.kueue.quota import build_queues
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.units import counted, duration_ns

# The key of `local_queues` for all jobs that match no LocalQueue.
_OTHERS: Final = "*"
# The notices of the dump that concern Kueue's objects too.
_KEPT: Final = ("forbidden-kind", "damaged-file", "replaced", "kustomization", "other-document")


class Kueue:
    """A Kueue configuration, for ``Simulation(kueue=...)`` and `replay`.

    A job enters the LocalQueue that its label kueue.x-k8s.io/queue-name or its column `queue` names. Without these, it
    enters the one with the name of its tenant, or else the one in the namespace of that name.

    Parameters
    ----------
    source : path, open file, parsed objects, or a list of these
        ResourceFlavor, Topology, Cohort, ClusterQueue, LocalQueue and WorkloadPriorityClass manifests, and optionally
        Kueue's Configuration. A dump also works.
    eviction_delay : str or float, default 0
        How long a preempted job keeps its quota and its nodes, as a duration or in seconds.
    fair_sharing : bool, optional
        Whether fair sharing is on. By default, as the Configuration says.
    local_queues : mapping of str to str, optional
        The LocalQueue, as NAME or NAMESPACE/NAME, for a tenant or a value of `queue`. The key "*" stands for all that
        match no LocalQueue. With the value None, the jobs bypass Kueue.
    name : str, optional
        The name in results. By default, that of the file.

    Attributes
    ----------
    notices : tuple of Notice
        The parts of the manifests that were skipped or are not modeled.

    Raises
    ------
    InputError
        If an object is invalid, or a manifest refers to a missing object. The message names the object. In a dump,
        such a reference only makes its queue inactive.

    Warns
    -----
    InputWarning
        For each of the `notices`.

    Notes
    -----
    If a namespace has several LocalQueues, its tenant's jobs enter the one named "default". CPU and memory need no
    quota if the trace does not state them. A trace's GPUs count as ``nvidia.com/gpu``, or as another vendor's GPU
    resource in the quotas, rounded up for each pod.

    A job is ready once it has started, and as long as none of its pods is failing or on an unreachable node. Of
    ``waitForPodsReady``, the fields ``timeout``, ``recoveryTimeout`` and ``requeuingStrategy`` apply, without Kueue's
    jitter of 0.01 %.

    A job that fits its quota but no node would be evicted and admitted forever. A run to completion therefore ends when
    no job runs and every remaining job that fits its quota has been admitted since. If a job never gets its turn, the
    run ends after ten times the sum of the timeout and the longest backoff.

    The cost of a run grows with the number of distinct job sizes that wait, and with the searches for victims. A run is
    several times slower if a flavor has a topology, or with checkpoints, speeds, dependencies or container faults.
    """

    def __init__(
        self,
        source: Source,
        *,
        eviction_delay: str | float = 0,
        fair_sharing: bool | None = None,
        local_queues: Mapping[str, str | None] | None = None,
        name: str | None = None,
    ) -> None:
        if not isinstance(fair_sharing, bool | None):
            raise InputError(f"fair_sharing={fair_sharing!r}; expected True, False or None")
        if not isinstance(local_queues, Mapping | None):
            raise InputError(f"local_queues={local_queues!r}; expected a mapping such as {{'alice': 'team-a'}}")
        self.eviction_delay_ns = duration_ns(eviction_delay, "eviction_delay")
        dump = Dump.read(source)
        report = Report()
        self.config = read_config(dump, report, fair_sharing)
        self.name = name or ("kueue" if dump.origin == UNNAMED else dump.origin.partition(",")[0].rsplit(".", 1)[0])
        self.local_queues = {
            key: value and self._find(value, "", f"It is given for {key!r}.")
            for key, value in (local_queues or {}).items()
        }
        for kind, count in dump.kind_counts().items():
            if kind not in (*CONFIG_KINDS, "Namespace"):
                report.add("kueue-other", kind, count)
        self.notices = (*(notice for notice in dump.report.notices() if notice.code in _KEPT), *report.notices())
        if fair_sharing and all(len(queue.root.queues) == 1 for queue in build_queues(self.config).values()):
            text = "Fair sharing has no shares to compare, because no two ClusterQueues are in one cohort tree."
            self.notices += (Notice("kueue-unused", text),)
        emit_warnings(self.notices)

    def local_queue_of(self, tenant: str, queue: str | None = None) -> str | None:
        """Return the LocalQueue of a job.

        Parameters
        ----------
        tenant : str
            The job's tenant.
        queue : str, optional
            The queue that the job names.

        Returns
        -------
        str or None
            NAMESPACE/NAME, or None if the job bypasses Kueue.

        Raises
        ------
        InputError
            If no LocalQueue matches, or several do.
        """
        key = queue or tenant
        if key in self.local_queues:
            return self.local_queues[key]

        # A job that names no queue uses the only or the default LocalQueue in its tenant's namespace, unless a
        # LocalQueue has the tenant's name. Any other job that matches no LocalQueue uses the entry "*", if there is
        # one.
        in_namespace = [name for name in self.config.local_queues if name.startswith(f"{tenant}/")]
        if not queue and in_namespace and not self._named(tenant, tenant):
            if len(in_namespace) == 1:
                return in_namespace[0]
            if f"{tenant}/default" in in_namespace:
                return f"{tenant}/default"
        elif _OTHERS in self.local_queues and not self._named(key, tenant):
            return self.local_queues[_OTHERS]
        remedy = f"Map it with --local-queue {key}=NAME, or all others with '*=NAME' (in Python, local_queues)."
        return self._find(key, tenant, f"It is a {'queue' if queue else 'tenant'} of the jobs. {remedy}")

    def _named(self, name: str, namespace: str) -> list[str]:
        """Return the LocalQueues that a name can mean: exact matches, or else that name in any namespace."""
        known = self.config.local_queues
        exact = [full_name for full_name in (name, f"{namespace}/{name}") if full_name in known]
        return exact or [full_name for full_name in known if full_name.endswith(f"/{name}")]

    def _find(self, name: str, namespace: str, hint: str) -> str:
        found = self._named(name, namespace)
        if not found:
            raise UnknownName("LocalQueue", name, self.config.local_queues, hint)
        if len(found) > 1:
            raise InputError(f"{self.name}: several LocalQueues are named {name!r}; use one of {', '.join(found)}")
        return found[0]

    def describe(self, parts: Sequence[object] = ()) -> dict[str, Any]:
        """Return the settings for a manifest.

        Parameters
        ----------
        parts : sequence, default ()
            The workloads of a run.

        Returns
        -------
        dict
            The name, a hash of the configuration, the eviction delay, `local_queues`, and the
            `imputed_resources` of each workload, which its hash omits.
        """
        text = repr(self.config)
        if self.config.pods_ready != WaitForPodsReady():  # The default is left out, so that hashes of 0.2.0 stay valid.
            text += repr(self.config.pods_ready)
        if self.config.topologies:
            text += repr(self.config.topologies)
        return {
            "name": self.name,
            "sha256": hashlib.sha256(text.encode()).hexdigest(),
            "eviction_delay_ns": self.eviction_delay_ns,
            "local_queues": dict(self.local_queues),
            "imputed_resources": [list(getattr(getattr(one, "pods", one), "imputed_resources", ())) for one in parts],
        }

    def __repr__(self) -> str:
        queues = counted(len(self.config.cluster_queues), "ClusterQueue")
        flavors = counted(len(self.config.flavors), "flavor")
        return f"<Kueue {self.name}: {queues}, {flavors}>"


def as_kueue(value: Kueue | Source) -> Kueue:
    """Return a configuration, which is read with the default settings unless it is a `Kueue`."""
    return value if isinstance(value, Kueue) else Kueue(value)
