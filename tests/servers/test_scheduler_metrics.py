"""`k8slab scheduler --metrics-port` on a real control plane, scraped by a real Prometheus."""

import sys

import pytest

from tests.support.paths import ROOT
from tests.support.servers.control_plane import ControlPlane
from tests.support.servers.processes import Server, free_port, wait_until
from tests.support.servers.prometheus import Prometheus

pytestmark = pytest.mark.servers


def pod(name, cpu):
    container = {"name": "main", "image": "pause", "resources": {"requests": {"cpu": cpu}}}
    spec = {"schedulerName": "lab", "containers": [container], "tolerations": [{"operator": "Exists"}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def test_prometheus_scrapes_the_scheduler(tmp_path):
    port = free_port()
    with ControlPlane(tmp_path / "cluster", controllers="", scheduler=False) as cluster:
        status = {"allocatable": {"cpu": "2", "memory": "2Gi", "pods": "10"}}
        cluster.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "status": status})
        cluster.create(pod("small", "1"))
        cluster.create(pod("large", "9"))
        options = ["--scheduler-name", "lab", "--bind", "--kubeconfig", cluster.kubeconfig, "--metrics-port", port]
        scheduler = Server([sys.executable, "-m", "k8slab", "scheduler", *options], tmp_path / "log", cwd=ROOT).start()
        try:
            with Prometheus(tmp_path, [port]) as prometheus:
                for query in (
                    'scheduler_schedule_attempts_total{result="scheduled",profile="lab"} == 1',
                    'scheduler_schedule_attempts_total{result="unschedulable"} >= 1',
                    "sum(scheduler_pending_pods) == 1",
                    'leader_election_master_status{name="lab"} == 1',
                ):
                    wait_until(lambda query=query: scheduler.check() or prometheus.value(query), query, timeout=300)
        finally:
            scheduler.kill()
    assert f"Serving metrics on http://127.0.0.1:{port}/metrics" in (tmp_path / "log").read_text()
