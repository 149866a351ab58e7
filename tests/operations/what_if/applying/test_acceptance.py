"""Which objects and notices an entry of `accept` covers, and which entries are worth a try."""

import pytest

from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.notices import Notice
from k8slab.operations.what_if.applying.accepted import (
    candidates_to_accept,
    differing_workloads,
    remaining_notices,
    select_accepted,
)
from k8slab.operations.what_if.change import Change
from tests.support.kubernetes.applications import named
from tests.support.kubernetes.cluster_objects import live_pod, manifest, pod_spec
from tests.support.kubernetes.parsed import dump_of

ALL_CHANGED = ("Deployment/web", "Deployment/web-2", "ConfigMap/settings", "Secret/settings")


@pytest.fixture(scope="module")
def manifests():
    same = manifest("Deployment", "same")
    applied = [manifest("Deployment", "web"), manifest("Deployment", "web-2"), same]
    applied += [named("ConfigMap", "settings"), named("Secret", "settings")]
    return Change(apply=applied).manifests(dump_of(same))


@pytest.mark.parametrize(
    ("code", "message", "first"),
    [
        ("other-queue", "In Deployment default/web-2.", [("Deployment/web-2",)]),
        ("other-queue", "In Deployment web.", [("Deployment/web",)]),
        ("other-queue", "In Deployment default/same.", []),
        ("unknown-kind", "Skipped: Secret.", [("Secret/settings",)]),
        ("unknown-kind", "Skipped: Deployment, ConfigMap, Secret.", []),
        ("component-settings", "Skipped: settings.", [("ConfigMap/settings",)]),
    ],
)
def test_objects_that_a_notice_names_are_tried_before_all_changed_ones(manifests, code, message, first):
    notices = [Notice(code, message), Notice("other-queue", "Names nothing.")]
    assert candidates_to_accept(manifests, notices) == [*first, ALL_CHANGED]


def test_accepted_objects_are_listed_and_taken_out(manifests):
    others, acceptance = select_accepted(["deployment/web", "Secret"], manifests)
    assert acceptance.titles == ("Deployment default/web", "Secret default/settings")
    assert [(notice.code, notice.count) for notice in acceptance.notices] == [("accepted", 2)]
    assert [entry.name for entry in others.entries] == ["web-2", "same", "settings"]


@pytest.mark.parametrize(
    ("text", "ending"),
    [("Secrets", "mean Secret?"), ("Secret/setting", "mean Secret/settings?"), ("Job", "no applied object.")],
)
def test_entry_that_matches_nothing_gets_a_hint_of_its_own_form(manifests, text, ending):
    (notice,) = select_accepted([text], manifests)[1].notices
    assert notice.code == "accepts-nothing"
    assert notice.message.endswith(ending)


def test_workload_differs_if_it_is_new_or_has_other_content():
    without = dump_of(manifest("Job", "same"), manifest("Job", "larger"))
    dump = dump_of(manifest("Job", "same"), manifest("Job", "larger", pod_spec("2")), live_pod("new", None))
    assert [obj.name for obj in differing_workloads(dump, without)] == ["larger", "new"]


def test_accepted_occurrence_remains_only_if_it_is_a_refusal():
    everything = Report()
    caused = Report()
    for code in ("refused-manifest", "other-queue", "unknown-kind"):
        everything.add(code, "accepted")
        caused.add(code, "accepted")
    everything.add("other-queue", "other", 2)
    counts = {notice.code: notice.count for notice in remaining_notices(everything, caused)}
    assert counts == {"refused-manifest": 1, "other-queue": 2}
