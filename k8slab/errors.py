"""The exceptions and warnings of k8slab.

    K8slabError
    ├── InputError (ValueError)         an invalid frame, file or option
    │   ├── QuantityError               an invalid Kubernetes quantity, such as "1.5Gib"
    │   ├── UnknownName                 an unknown policy, column or node; suggests the closest name
    │   ├── AmbiguousCell               a cell of a table has two readings, such as "1,500"
    │   ├── RefusedRun (PluginError)    a reporter cannot evaluate a run, such as one without a power curve
    │   ├── DamagedResult               a saved result that is incomplete or was changed
    │   ├── NotSaved (AttributeError)   a member of a loaded result needs what the folder does not hold
    │   ├── MembershipError             a Raft membership change that is not currently allowed
    │   ├── EntryTooLarge               a proposal that exceeds the configured Raft entry size
    │   └── ForeignMessage              a Raft message from another cluster or from a non-member
    ├── NotEnoughCapacity               an operation would exceed a node's allocatable resources
    ├── AdmissionRefused                a namespace quota or limit rejects a pod
    ├── StateConflict                   an operation that the state forbids, such as binding a bound pod
    │   ├── NotRecorded                 the journal lacks what is needed to rebuild an earlier state
    │   ├── LogConflict                 a Raft log would contradict committed entries; the member must stop
    │   ├── IncompatibleLog             a Raft log holds something that this member cannot apply
    │   ├── StoreCorrupted              a Raft member's store holds data that the member cannot have written
    │   ├── MemberStopped               a call to a stopped Raft member
    │   ├── PeerUnreachable             a Raft member in another process is not connected
    │   └── NotLeader                   a command sent to a member that is not the leader
    │       └── NotCommitted            the leader could not reach a majority; the outcome is unknown
    ├── StoreError                      a request to a database or to the Kubernetes API failed
    │   ├── StoreUnavailable            the server is unreachable, overloaded or too slow
    │   ├── AccessDenied                the credentials do not permit the request
    │   │   └── Unauthenticated         the caller or the server could not prove its identity
    │   ├── UnknownKind                 the server does not serve this kind of object
    │   ├── VersionExpired              the changes since this version are not available; list again
    │   ├── NewerSchema                 a later release has upgraded the database
    │   └── VersionConflict (StateConflict) a write was based on an outdated version
    ├── MetricUnavailable               an autoscaler metric cannot be evaluated; `code` gives the reason
    ├── InvariantViolated               the Raft lab detected a safety violation; `rule` names the invariant
    ├── PluginError                     a custom plugin returned NaN or a wrong shape, or failed to compile
    ├── OutputError (OSError)           a folder or file cannot be written
    └── Interrupted (KeyboardInterrupt) Ctrl-C; `partial` holds the finished results

Errors that are specific to one subsystem are defined there: in `k8slab.domain.raft.errors`, `k8slab._results`,
`k8slab.domain.ports.object_store`, `k8slab.state.past`, `k8slab.experiments.saved.folder`,
`k8slab.datasets.tables.cells`, `k8slab.domain.pod_autoscaling.horizontal.values` and
`k8slab.simulation.raft.invariants`.

An unschedulable pod is a result, not an error.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from k8slab._lazy import lazy_getattr
from k8slab._suggestions import MANY_NAMES, nearest_heading, suggestion
lazy from k8slab._tracebacks import short_traceback

__all__ = [
    "AdmissionRefused",
    "InputError",
    "InputWarning",
    "Interrupted",
    "K8slabError",
    "NotEnoughCapacity",
    "OutputError",
    "PluginError",
    "QuantityError",
    "StateConflict",
    "UnknownName",
]


class K8slabError(Exception):
    """The base class of all errors that k8slab raises deliberately.

    Attributes
    ----------
    partial : object or None
        The result of the work that finished before the error, if any.
    """

    partial: Any = None

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle without calling `__init__`, whose signature differs between subclasses."""
        return _unpickle_error, (type(self), self.args, self.__dict__)

    def _render_traceback_(self) -> list[str]:
        """Return the lines that IPython and Jupyter show instead of the whole traceback."""
        return short_traceback(self)


def _unpickle_error(kind: type[K8slabError], args: tuple[Any, ...], state: dict[str, Any]) -> K8slabError:
    error = kind.__new__(kind)
    error.args = args
    error.__dict__.update(state)
    return error


class InputError(K8slabError, ValueError):
    """An argument, frame or file is invalid. The message states the actual and the expected value."""


class InputWarning(UserWarning):
    """A part of the input was skipped, changed or is not modeled."""


class QuantityError(InputError):
    """A value is not a valid Kubernetes quantity or duration."""


class UnknownName(InputError):
    """A name does not exist. The message suggests the closest known name.

    Parameters
    ----------
    kind : str
        The kind of item, such as "policy".
    name : object
        The unknown name.
    known : iterable of str
        The valid names. The message lists them if there are at most 30, or 150 metrics.
    hint : str, default ""
        Text to append to the message.
    likely : str, optional
        The name to suggest, instead of the one with the closest spelling.
    """

    def __init__(
        self, kind: str, name: object, known: Iterable[str], hint: str = "", *, likely: str | None = None
    ) -> None:
        if likely is None and kind in ("column", "series"):
            known = list(known)
            likely = nearest_heading(str(name), known)
        # A long list of nodes or pods would bury the message.
        ending = suggestion(name, known, MANY_NAMES if kind == "metric" else 30, likely=likely)
        super().__init__(f"unknown {kind} {str(name)!r}{ending}{' ' + hint if hint else ''}")


class NotEnoughCapacity(K8slabError):
    """An operation would exceed the allocatable resources of a node."""


class AdmissionRefused(K8slabError):
    """A namespace's quota or limit range rejects a pod. The message gives the usage and the limit."""


class StateConflict(K8slabError):
    """An operation is not allowed in the current state of a pod or node."""


class PluginError(K8slabError):
    """A custom plugin raised an exception, returned NaN or a wrong shape, or failed to compile."""


class OutputError(K8slabError, OSError):
    """A folder or file cannot be written."""


class Interrupted(K8slabError, KeyboardInterrupt):
    """The user pressed Ctrl-C.

    Parameters
    ----------
    message : str
        The error message.
    partial : object, optional
        The result of the work that had finished, available as the attribute `partial`.
    """

    def __init__(self, message: str, partial: Any = None) -> None:
        super().__init__(message)
        self.partial = partial
        if partial is not None:
            self.add_note(
                "The work that had finished is in the attribute `partial` of this error. "
                "In a notebook: import sys; partial = sys.last_value.partial"
            )


if not TYPE_CHECKING:
    __getattr__ = lazy_getattr(__name__)
