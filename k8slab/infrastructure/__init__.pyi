# The exports of this module. `k8slab._lazy` reads this file, and imports each name on first use.

from k8slab.infrastructure.clocks import VirtualClock as VirtualClock
from k8slab.infrastructure.clocks import WallClock as WallClock
from k8slab.infrastructure.health import FaultModel as FaultModel
from k8slab.infrastructure.health import ReportedHealth as ReportedHealth
from k8slab.infrastructure.in_memory_node_repository import InMemoryNodeRepository as InMemoryNodeRepository
from k8slab.infrastructure.in_memory_pod_repository import InMemoryPodRepository as InMemoryPodRepository
from k8slab.infrastructure.kubernetes.api import KubernetesApi as KubernetesApi
from k8slab.infrastructure.local_network import LocalNetwork as LocalNetwork
from k8slab.infrastructure.prometheus.exporter import PrometheusExporter as PrometheusExporter
from k8slab.infrastructure.prometheus.source import PrometheusSource as PrometheusSource
from k8slab.infrastructure.raft.sqlite_log_store import SqliteLogStore as SqliteLogStore
from k8slab.infrastructure.raft.zmq_network import ZmqNetwork as ZmqNetwork
from k8slab.infrastructure.redis_consensus import RedisConsensus as RedisConsensus
from k8slab.infrastructure.sql_storage import SqlStorage as SqlStorage
