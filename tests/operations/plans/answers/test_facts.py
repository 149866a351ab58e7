"""How many items of a list fit into the overview and into the paragraph."""

import pytest

from k8slab.operations.plans.answers.overview import Fact, overview, paragraph

# Two of these names fit into a line.
NAMES = [letter * 38 for letter in "abcdefgh"]


def sentence(words):
    return Fact(" ".join(["word"] * words))


@pytest.mark.parametrize(
    ("count", "parts"), [(0, ["Down: 3."]), (1, ["Down: a and 2 more."]), (5, ["Down: a,", "b,", "c."])]
)
def test_list_counts_the_items_that_it_does_not_name(count, parts):
    assert Fact("Down", "abc").parts(count) == parts


@pytest.mark.parametrize(
    ("names", "lines", "count"), [(NAMES, 1, 2), (NAMES, 3, 6), (NAMES, 4, 8), (["n" * 80] * 2, 1, 1)]
)
def test_list_names_the_items_that_fit_into_its_lines(names, lines, count):
    assert Fact("Down", names).most_items(lines) == count


def test_free_lines_go_to_the_required_lists_in_turn():
    optional = Fact("Extra", NAMES, is_optional=True)
    found = overview([optional, Fact("Down", NAMES), Fact("Jobs", NAMES), *[Fact("fact")] * 4], [], [])
    assert [line[:4].strip() for line in found.lines[:6]] == ["Extr", "Down", "cc", "ee", "Jobs", "cc"]
    assert [fact.label for fact in found.shortened] == ["Down", "Jobs"]


def test_losses_that_share_a_line_count_as_shortened():
    losses = [Fact("zones"), Fact("spot")]
    assert overview([Fact("fact")] * 9, losses, [Fact("both")]).shortened == losses
    assert overview([Fact("fact")] * 8, losses, [Fact("both")]).shortened == []


@pytest.mark.parametrize(
    ("words", "ending"),
    [
        (67, "Down: a, b, c, d, e and 1 more. Extra. No zone left."),
        (69, "Down: a, b, c and 3 more. Extra. No zone left."),
        (70, "Down: a, b, c and 3 more. No zone left."),
        (71, "Down: a and 5 more. No zone left."),
        (73, "Down: a and 5 more. Zones."),
        (75, "Down: 6. Zones."),
        (79, "Down: 6. Zones."),
    ],
)
def test_paragraph_drops_names_then_optional_facts_and_then_details_of_losses(words, ending):
    facts = [sentence(words), Fact("Down", "abcdef"), Fact("Extra.", is_optional=True)]
    assert paragraph(facts, [Fact("No zone left.")], [Fact("Zones.")]).replace("word ", "") == ending


def test_brief_losses_leave_room_for_three_names():
    assert paragraph([Fact("Down", "abcdef")], [sentence(80)], [Fact("Zones.")]) == "Down: a, b, c and 3 more. Zones."
