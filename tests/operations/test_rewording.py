"""Verdicts, findings, remedies and plans do not depend on the wording of any message."""

import codecs
from dataclasses import replace

import pytest

import k8slab
from k8slab.application.disruption import budgets
from k8slab.datasets import ZONE
from k8slab.domain.admission import quota as quota_admission
from k8slab.operations.removal import drain_blockers
from k8slab.operations.what_if import reasons
from k8slab.policies.results import Evaluation
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = [node(name, zone=name) for name in "abc"]
SPREAD = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule"}
SPREAD_OUT = pod_spec(topologySpreadConstraints=[{**SPREAD, "labelSelector": {"matchLabels": {"app": "web"}}}])
WITH_CLAIM = pod_spec(volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
WITH_LOCAL_DATA = pod_spec(volumes=[{"name": "scratch", "emptyDir": {}}])


def reworded(text):
    """Change every word, and add the punctuation at which a text might be cut."""
    return text and "; (--" + codecs.encode(text, "rot13").replace("{fhowrpg}", "{subject}")


def reword_messages(monkeypatch):
    for cause, text in reasons.WORDING.items():
        monkeypatch.setitem(reasons.WORDING, cause, reworded(text))
    for cause, old in drain_blockers.WORDING.items():
        new = old._replace(text=reworded(old.text), removal_text=reworded(old.removal_text))
        monkeypatch.setitem(drain_blockers.WORDING, cause, new)
    of_scheduler, of_budget, charge = Evaluation.message, budgets._rejection_message, quota_admission._charge

    def charge_in_other_words(*arguments):
        result = charge(*arguments)
        return replace(result, message=reworded(result.message))

    monkeypatch.setattr(Evaluation, "message", lambda evaluation: reworded(of_scheduler(evaluation)))
    monkeypatch.setattr(budgets, "_rejection_message", lambda *arguments: reworded(of_budget(*arguments)))
    monkeypatch.setattr(quota_admission, "_charge", charge_in_other_words)


def web(nodes, template=None, **spec):
    return running("Deployment", "web", list(nodes), template, **spec)


def decisions(answer):
    return {
        "verdict": answer.verdict,
        "findings": answer.findings.drop(columns="cause").to_dict("records"),
        "pods": answer.pods.drop(columns="reason").to_dict("records"),
        "notices": [notice.code for notice in (*answer.notices, *answer.unevaluated)],
        "notes": answer._answer_notes,
    }


CHANGES = {
    "missing volume": (web("a", WITH_CLAIM), {"drain": "a"}, "the dump lacks their volumes"),
    "spread": (web("abc", SPREAD_OUT), {"drain": "a"}, "nodeTaintsPolicy: Honor"),
    "budget": ([*web("ab"), budget("web", maxUnavailable=0)], {"drain": "a"}, "maxUnavailable: 1 as the limit"),
    "quota": (
        [*web("ab"), quota({"requests.cpu": "2500m"})],
        {"apply": manifest("Deployment", "web", replicas=4)},
        "requests.cpu: 4500m in ResourceQuota",
    ),
    "quota of a bare pod": (
        [*web("ab"), quota({"pods": "2"})],
        {"apply": {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "bare"}, "spec": pod_spec()}},
        "pods: 3 in ResourceQuota",
    ),
    "outage by a rollout": (web("ab", strategy={"type": "Recreate"}), {"restart": "web"}, "RollingUpdate"),
    "local data": (web("ab", WITH_LOCAL_DATA), {"drain": "a"}, "Local data is lost"),
}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("objects", "change", "expected"), CHANGES.values(), ids=CHANGES)
def test_rewording_changes_no_verdict_finding_or_remedy(monkeypatch, objects, change, expected):
    original = k8slab.ClusterWhatIf([*NODES, *objects]).change(**change)
    before = decisions(original)
    assert expected in " ".join([original.text, *original._answer_notes, *original.findings["remedy"]])
    reword_messages(monkeypatch)
    answer = k8slab.ClusterWhatIf([*NODES, *objects]).change(**change)
    assert set(answer.pods["reason"]).isdisjoint(original.pods["reason"])
    assert decisions(answer) == before


@pytest.mark.mostly_long
@pytest.mark.parametrize("case", ["missing volume", "local data"])
def test_answer_of_an_earlier_release_is_read_from_its_texts(case):
    objects, change, _ = CHANGES[case]
    answer = k8slab.ClusterWhatIf([*NODES, *objects]).change(**change)
    assert decisions(replace(answer, pod_outcomes=None)) == decisions(answer)


@pytest.mark.long
def test_rewording_changes_no_plan(monkeypatch):
    master = node("master", zone="a")
    master["metadata"]["labels"]["node-role.kubernetes.io/control-plane"] = ""
    cache = running("Deployment", "cache", ["b"], WITH_LOCAL_DATA)
    objects = [*NODES, master, live_pod("bare", "a"), *cache, *web("c")]
    original = k8slab.ClusterWhatIf(objects).consolidate()
    reword_messages(monkeypatch)
    plan = k8slab.ClusterWhatIf(objects).consolidate()
    assert set(plan.limits["reason"]).isdisjoint(original.limits["reason"])
    assert plan.moves.equals(original.moves)
    assert plan.moves["from_node"].tolist() == ["c"]
    assert plan.limits.drop(columns="reason").equals(original.limits.drop(columns="reason"))
