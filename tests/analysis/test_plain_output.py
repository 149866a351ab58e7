"""Displays, warnings and methods paragraphs name the one thing that applies, and name it once."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from k8slab.analysis.explain.sections import _share_text
from k8slab.analysis.measures.replica_queues import Doubt
from k8slab.analysis.measures.response_text import DOUBT_TEXTS
from k8slab.operations.what_if.output.report import _first_line
from tests.support.answers import numbers

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
NODES = k8slab.Cluster.from_frame({"count": [2], "cpu": 8, "memory": "32Gi"})


@pytest.fixture(autouse=True)
def without_p99_range(monkeypatch):
    """The range of the p99 takes seconds of sampling."""
    monkeypatch.setattr(ResponseTime, "_extreme_servers", lambda self: [])


def run_of(workload, **settings):
    return k8slab.Simulation(NODES, workload, start_ready=True, **settings).run("2m", progress=False)


def served(load, *reporters):
    return run_of(sim.Deployment("web", {"cpu": 1}, limits={"cpu": 1}, load=sim.Load(cpu=load)), reporters=reporters)


@pytest.mark.parametrize(
    ("load", "cpu_time", "doubts"),
    [
        (0.5, "10ms", []),
        (0.9, "10ms", [Doubt.HIGH_UTILIZATION]),
        (0.5, "5s", [Doubt.SLOW_SETTLING]),
        (1.5, "10ms", [Doubt.BACKLOG]),
    ],
)
def test_warning_about_rough_response_times_gives_the_cause_that_applies(load, cpu_time, doubts):
    caveats = " ".join(served(load, ResponseTime("web", cpu_time, "20s", threads=1)).caveats())
    assert [doubt for doubt, text in DOUBT_TEXTS.items() if text in caveats] == doubts


@pytest.mark.parametrize(("other_cpu_time", "count"), [("100ms", 1), ("50ms", 2)])
def test_two_reporters_of_a_service_give_an_equal_p99_once(other_cpu_time, count):
    strict = ResponseTime("web", "100ms", "200ms", threads=1, name="strict_response_time")
    loose = ResponseTime("web", other_cpu_time, "2s", threads=1, name="loose_response_time")
    assert served(0.5, strict, loose).text.count("p99 response time") == count


def test_run_without_arrivals_counts_its_running_pods():
    text = run_of(sim.Deployment("web", {"cpu": 1}, replicas=12), warmup="1m").text
    assert numbers(text.partition("No new pods")[2])[:2] == [60, 12]


@pytest.mark.parametrize(("targets", "sentences"), [([50] * 4, 1), ([50, 50, 50, 60], 2), ([50, 60, 70, 80], 4)])
def test_methods_state_the_settings_of_equal_objects_once(targets, sentences):
    names = ["web", "api", "auth", "cart"]
    services = [sim.Deployment(name, {"cpu": 1}, load=sim.Load(cpu=0.4)) for name in names]
    scalers = [sim.HorizontalAutoscaler(name, 1, 3, target=to) for name, to in zip(names, targets, strict=True)]
    methods = run_of(services, autoscalers=scalers).methods()
    about_scalers = [sentence for sentence in methods.split(". ") if "The HorizontalPodAutoscaler" in sentence]
    assert len(about_scalers) == sentences
    assert [sum(name in sentence for sentence in about_scalers) for name in names] == [1] * 4


def test_methods_name_a_controller_once():
    class Smart:
        name, period, gain = "Smart", "70s", 3

        def reconcile(self, cluster, actions):
            pass

    methods = run_of(sim.Deployment("web", {"cpu": 1}), controllers=[Smart()]).methods()
    (sentence,) = (sentence for sentence in methods.split(". ") if "gain = 3" in sentence)
    assert sentence.count("Smart") == 1


@pytest.mark.parametrize(("share", "margin", "shown"), [(100, 0.3, [99.7, 100]), (40, 2, [38, 42]), (40, 0, [40])])
def test_estimated_share_of_a_wait_stays_within_100_percent(share, margin, shown):
    assert numbers(_share_text({"wait_s": 5, "wait_percent": share, "margin_percent": margin}))[1:] == shown


def test_summary_of_a_what_if_finding_names_its_other_workloads():
    summary = _first_line(["default/db: 1 pod Pending", "default/web: 2 pods Pending"])
    assert "default/web" in summary
