"""The configuration of the Raft paper, without the extensions that are on by default."""

from k8slab.domain.raft import RaftConfig


def basic_config(**options):
    return RaftConfig(**{"pre_vote": False, "check_quorum": False, "step_down_on_removal": False, **options})
