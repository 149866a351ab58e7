"""What `rerun` needs to repeat a run of a suite."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from k8slab.application.jobs.queue_policy import FUNCTIONS, QueuePolicy, as_queue, as_queues
from k8slab.datasets.suites.catalog import SuiteLike, find_suite
from k8slab.datasets.suites.suite import Suite
from k8slab.datasets.traces.trace import Trace
from k8slab.domain.cluster.job_columns import DUE_IN_S
from k8slab.domain.metrics.directions import HIGHER, LOWER
from k8slab.errors import InputError
from k8slab.experiments.manifest import versions
from k8slab.experiments.released_inputs import release_of

_CHANGED_POOL: Final = (
    ". Up to release 0.16.0, the default pool was as large as the largest job, and not as the recorded peak. To repeat "
    "such a result, give that size as processors or gpus"
)
_CHANGED_DEADLINES: Final = ". Up to release 0.16.0, queues read deadlines as the file has them, not on the run's clock"


def recorded_suite(manifest: Mapping[str, Any], moved: SuiteLike | None) -> Suite:
    """Return the manifest's suite, or `moved` in its place. Raises InputError if an input differs."""
    recorded = manifest["suite"]
    if recorded["command"] == "backtest":
        raise InputError(
            "a manifest stores no autoscalers; to repeat this result, call backtest with them and the suite"
        )
    if moved is None and recorded.get("in_memory"):
        raise InputError(
            f"the suite {recorded['name']} has no file: pass it, as in rerun(..., suite=window_suite(...))"
        )
    source = f"{recorded['name']}:{recorded['selection']}" if moved is None else moved
    suite = find_suite(source, warms_up=release_of(manifest) >= (0, 18))
    if recorded.get("other_metric"):
        suite = suite.with_metric(recorded["metric"], HIGHER if recorded["higher_is_better"] else LOWER)
    if list(suite.inputs) != list(recorded["inputs"]):
        raise InputError(
            f"the suite {suite.reference} does not match the manifest: it has the inputs {list(suite.inputs)}; "
            f"expected {list(recorded['inputs'])}"
        )
    if (suite.metric, suite.higher_is_better) != (recorded["metric"], recorded["higher_is_better"]):
        raise InputError(f"the suite {suite.name} does not match the manifest: its metric or the direction has changed")
    for name, digest in recorded["inputs"].items():
        if suite.digest(name, manifest["seeds"][0]) != digest:
            problem = f"the suite {suite.name} does not match the manifest: its input {name!r} has changed"
            raise InputError(problem + changed_defaults(suite))
    return suite


def changed_defaults(suite: Suite) -> str:
    """Return sentences on the defaults that a suite depends on and that release 0.16.0 chose differently, or ""."""
    sentences = set()
    for item in suite.inputs.values():
        match item.source:
            case (cluster, Trace() as trace):
                # The size of a window's pool is among its options even if it is the default.
                is_sized = not item.log and item.options.keys() & {"processors", "gpus"}
                if cluster is None and trace.processors is None and not is_sized:
                    sentences.add(_CHANGED_POOL)
                if DUE_IN_S in trace.jobs:
                    sentences.add(_CHANGED_DEADLINES)
    return "".join(sorted(sentences))


def recorded_queues(manifest: Mapping[str, Any], custom: Iterable[Any]) -> list[QueuePolicy]:
    """Return the manifest's queues in order: the built-in ones by name, and the others from `custom`."""
    given = {queue.name: queue for queue in as_queues(custom)}
    queues = []
    for entry in manifest["policies"]:
        name = entry["name"]
        if name not in given and name not in manifest["built_in"]:
            raise InputError(f"the queue {name!r} is not built in: pass it, as in rerun(..., policies=[...])")
        queue = given.get(name) or as_queue(name)
        if not _matches(queue, entry, manifest["versions"]["k8slab"]):
            raise InputError(
                f"the queue {name!r} does not match the manifest: got {queue.describe()}, expected {entry}"
            )
        queues.append(queue)
    return queues


def _matches(queue: QueuePolicy, recorded: Mapping[str, str], release: str) -> bool:
    """Return whether a queue has the description that a release of k8slab has recorded."""
    described = queue.describe()
    if "follows" in described and release != versions()["k8slab"]:
        # The code of a built-in baseline, and so its hash, can change between releases. `rerun` compares the results.
        for key in FUNCTIONS:
            if key in recorded and getattr(getattr(queue, key), "__module__", "").startswith("k8slab."):
                described[key] = recorded[key]
    return described == recorded
