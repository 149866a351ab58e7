"""How many items of a list fit into the overview and into the paragraph."""

import pytest

from k8slab.operations.plans.answers.overview import Fact, overview, paragraph

# Two of these names fit into a line.
NAMES = [letter * 38 for letter in "abcdefgh"]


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


@pytest.mark.parametrize(("losses", "ending"), [(2, "No zone left. No zone left."), (3, "Zones.")])
def test_paragraph_has_five_names_of_a_list_and_sums_up_many_losses(losses, ending):
    facts = [Fact("Down", "abcdef"), Fact("Extra.", is_optional=True)]
    text = paragraph(facts, [Fact("No zone left.")] * losses, [Fact("Zones.")])
    assert text == f"Down: a, b, c, d, e and 1 more. Extra. {ending}"
