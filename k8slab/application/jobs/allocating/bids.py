"""What each job asks for, kept from one call of an allocation function to the next."""

from typing import NamedTuple

from k8slab.application.jobs.allocating.reservations import Demand


class Bid(NamedTuple):
    """What a job asks for at its size in the trace. `Capacity.bid` returns it.

    Attributes
    ----------
    sources : tuple
        Internal objects, of which one is replaced whenever the job's pods change.
    size : int
        The number of pods.
    demand : Demand
        These pods, for `Division.grant` and `Profile.earliest`.
    milli_gpus : float
        Their GPU request, in thousandths of a device.
    share : float
        Their dominant share of the capacity.
    least : int
        A smaller size with which an elastic job also starts, or else `size`.
    could_run : bool
        Whether the job runs, or would fit if no other job did.
    """

    sources: tuple[object, object]
    size: int
    demand: Demand
    milli_gpus: float
    share: float
    least: int
    could_run: bool
