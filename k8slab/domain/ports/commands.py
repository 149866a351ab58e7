"""The port through which state changes are replicated."""

from collections.abc import Callable
from typing import Any, Protocol

from k8slab.domain.ports.clocks import TimePort


class CommandPort(TimePort, Protocol):
    """Replicates commands that change the cluster: the leader orders them, and every member applies them.

    While a command is applied, `now()` returns its timestamp, so that all members record the same time.
    """

    def register(self, name: str, handler: Callable[..., Any]) -> None:
        """Register the handler of a command.

        Parameters
        ----------
        name : str
            The name of the command.
        handler : callable
            Applies the command. It must behave identically on every member.
        """

    def keep(self, part: str, take: Callable[[], Any], put: Callable[[Any], object]) -> None:
        """Include a piece of replicated state in snapshots.

        Pieces are restored in the order in which they were registered.

        Parameters
        ----------
        part : str
            The name of the piece.
        take : callable
            Returns a copy of the state.
        put : callable
            Replaces the state with a copy that `take` returned.
        """

    def decide(self, name: str, /, *arguments: Any, **named: Any) -> Any:
        """Commit a command and apply it on this member.

        A call from within a handler runs as part of the command that is being applied. Exceptions from the handler
        propagate.

        Parameters
        ----------
        name : str
            The name of a registered command.
        *arguments, **named
            The arguments of its handler.

        Returns
        -------
        object
            The return value of the handler.

        Raises
        ------
        NotLeader
            If this member is not the leader.
        NotCommitted
            If the commit was not confirmed in time. The command may still be committed.
        """
