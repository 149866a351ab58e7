"""A snapshot covers what the readers use."""

from k8slab.datasets.kubernetes.dump import API_VERSIONS
from k8slab.infrastructure.kubernetes.kinds import RESOURCES, SNAPSHOT_KINDS


def test_snapshot_lists_every_kind_that_is_read():
    assert API_VERSIONS.items() <= {(kind, RESOURCES[kind].api_version) for kind in SNAPSHOT_KINDS}
