"""A plan with other requests combines the search for them, the search for the current ones, and their notices."""

from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab.domain.notices import Notice
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.sizing.question import plan_with_requests
from k8slab.operations.plans.sizing.rule import SizingRule
from k8slab.operations.plans.sizing.trial import Trial
from tests.support.kubernetes.cluster_objects import node, pod_spec, running
from tests.support.kubernetes.parsed import api_object

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
HALF = pd.DataFrame({"workload": ["db"], "cpu": "500m"})
GUARANTEED = running("StatefulSet", "db", "a", pod_spec(limits={"cpu": "1", "memory": "1Gi"}))


@pytest.fixture(scope="module")
def found():
    """A plan that leaves too much CPU on its node."""
    plan = k8slab.ClusterWhatIf([node("a")], progress=False).consolidate(effort=0.05)
    notices = (Notice("resized", "New pods differ."), Notice("other", "Something else."))
    usage = plan.usage.assign(when="after", requested_cpu_milli=4001)
    disruptions = Disruptions(jobs=frozenset({"default/report"}))
    return replace(plan, notices=notices, usage=usage[:1], disruptions=disruptions, given_up=notices[1:])


def asked(objects, usage, plans, exclude=()):
    """Return the answer if the searches give these plans, and for each search the CPU request of db and the trial."""
    searches = []

    def search(baseline, trial):
        (main,) = baseline.dump.get("Pod", "default/db-0").spec.get("containers")
        searches.append((main["resources"]["requests"]["cpu"], trial))
        return plans[len(searches) - 1]

    baseline = k8slab.ClusterWhatIf([node("a"), *objects], progress=False)._baseline()
    return plan_with_requests(search, baseline, usage, SizingRule.of(), exclude), searches


def test_plan_has_the_patches_their_effects_and_the_plan_with_the_current_requests(found):
    current = replace(found)
    plan, searches = asked(GUARANTEED, HALF, [found, current])
    assert searches == [("500m", None), ("1", None)]
    assert plan.with_current_requests is current
    assert (plan.resized["cpu_milli"].tolist(), len(plan.resize_steps), len(plan.left_alone)) == ([500], 1, 0)
    assert [notice.code for notice in plan.notices] == ["other", "usage-as-requests", "single-sample", "qos-class"]
    assert [notice.code for notice in plan.given_up] == ["other", "qos-class"]
    assert [notice.code for notice in plan.unevaluated] == ["overcommitted"]
    assert (plan.disruptions.jobs, plan.disruptions.outages) == ({"default/report"}, {"default/db"})


@pytest.mark.long
def test_history_is_tried_in_the_first_search_and_an_interrupted_search_is_the_last(found):
    history = pd.DataFrame({"workload": "db", "time": [0, 300], "cpu": "500m"})
    plan, [(_, trial)] = asked(GUARANTEED, history, [replace(found, interrupted=True)], exclude="db")
    assert isinstance(trial, Trial)
    assert plan.with_current_requests is None


@pytest.mark.long
def test_notice_about_resized_pods_stays_if_a_vpa_of_the_dump_resizes_some(found):
    status = {"recommendation": {"containerRecommendations": [{"containerName": "main", "target": {"cpu": "2"}}]}}
    vpa = api_object("VerticalPodAutoscaler", status=status, targetRef={"kind": "StatefulSet", "name": "web"})
    objects = [*GUARANTEED, *running("StatefulSet", "web", "a"), vpa.content]
    plan, _ = asked(objects, HALF, [found, replace(found, interrupted=True)], exclude="db")
    assert "resized" in [notice.code for notice in plan.notices]
    assert plan.with_current_requests is None
