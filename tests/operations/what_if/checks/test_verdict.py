"""Which notices rule out an ok answer, which are refusals, and which only repeat the answer."""

from k8slab.domain.notices import Notice
from k8slab.operations.what_if.checks.verdict import is_in_answer, is_refusal, unevaluated

CODES = ("refused-manifest", "unknown-kind", "code-without-a-row", "tiny-request", "unchanged-object")
NOTICES = [Notice(code, "") for code in CODES]


def test_notice_is_unevaluated_unless_its_code_is_listed_as_harmless():
    assert [notice.code for notice in unevaluated(NOTICES)] == list(CODES[:3])


def test_only_a_known_failure_is_a_refusal():
    assert [notice.code for notice in NOTICES if is_refusal(notice)] == ["refused-manifest"]


def test_note_about_applied_objects_is_part_of_the_answer():
    assert [notice.code for notice in NOTICES if is_in_answer(notice)] == ["unchanged-object"]
