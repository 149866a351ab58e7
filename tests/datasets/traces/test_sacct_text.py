"""How the text of sacct is split into a header, rows and cells."""

import pytest

from k8slab.datasets.traces.slurm.sacct_text import as_csv, lists_steps, sacct_header, separate_columns
from k8slab.errors import InputError
from k8slab.files.csv_reader import Header

XDMOD_ROW = "7|7|c|p|a|g|1|u|1|2026|2026|2026|2026|00:01|0:0|COMPLETED|1|1|1|1G|01:00|n1|name"


def table(headings, body, delimiter="|"):
    header = Header(headings.split(delimiter), delimiter, 1, len(headings) + 1)
    return as_csv(f"{headings}\n{body}", header, "f")


def rows(headings, body, delimiter="|"):
    return table(headings, body, delimiter).text.split("\n")[1:]


def test_aligned_columns_are_separated_only_for_sacct():
    assert separate_columns("JobID AllocTRES\n----- ---------\n      cpu=1") == "JobID|AllocTRES\n|\n|cpu=1"
    other = "a  b\n-- --\n1  2"
    assert separate_columns(other) == other


@pytest.mark.parametrize(
    ("heading", "padding", "expected"), [("Job ID", 99_000, True), ("Job ID", 100_000, False), ("name", 0, False)]
)
def test_steps_are_sought_near_the_start_of_a_table_with_job_ids(heading, padding, expected):
    assert lists_steps("\n" * padding + "12.batch", Header([heading], ",", 1, 0)) is expected


def test_header_follows_blank_lines():
    header = sacct_header("\n\nJobID^|^AllocTRES\n1^|^cpu=1", "f")
    assert (header.cells, header.separator, header.line, header.end) == (["JobID", "AllocTRES"], "^|^", 3, 20)


@pytest.mark.parametrize(
    "text",
    [
        "JobID AllocTRES\n",
        "JobID|AllocTRES,State\n",
        "a|b\n",
        "1|b\n",
        "a|COMPLETED\n",
        "1|b\n" * 5000 + "1|COMPLETED",
    ],
    ids=["spaces", "two delimiters", "no marker", "no state", "no job", "late state"],
)
def test_other_text_has_no_header(text):
    assert sacct_header(text, "f") is None


@pytest.mark.parametrize(
    ("text", "last"),
    [
        (f"{XDMOD_ROW}\n", "JobName"),
        (f"{XDMOD_ROW}|\n", ""),
        (f"{XDMOD_ROW}|", ""),
        (f"{XDMOD_ROW}|\n{XDMOD_ROW}|\n7|7|cut", ""),
        (f"{XDMOD_ROW}|\n{XDMOD_ROW}\n", "JobName"),
        (XDMOD_ROW.removesuffix("name"), "JobName"),
    ],
)
def test_output_for_xdmod_has_an_empty_last_column_if_all_rows_end_in_a_bar(text, last):
    cells = sacct_header(text, "f").cells
    assert (cells[4], cells[-1]) == ("Account", last)


def test_regular_text_stays_as_it_is():
    assert rows("JobID|JobName", "1|a\r\n2|b\r\n") == ["1|a\r", "2|b\r", ""]
    assert rows("JobID JobName", "1 a b", " ") == ["1 a b"]


@pytest.mark.parametrize(
    ("headings", "delimiter", "line", "expected"),
    [
        ("JobID^JobName", "^", "1^a", "1|a"),
        ("JobID;JobName", ";", "1;a;b", '1;"a;b"'),
        ("JobID|JobName", "|", '1|"a', '1|"""a"'),
        ("JobID^^JobName", "^^", '1^^"a"', '1|"""a"""'),
        ("JobID|JobName", "|", '1|"a|b"', '1|"a|b"'),
        ("JobID|JobName|", "|", "1|a|b|", '1|"a|b"|'),
        ("JobID|JobName", "|", "1|a|", '1|"a|"'),
        ("JobID|JobName|State|Comment", "|", "1|a|b|FAILED|c|d", '1|"a|b"|FAILED|"c|d"'),
        ("JobID|User|JobName|Comment", "|", "1|u|a|b|c", '1|u|"a|b"|c'),
        ("JobID,Partition", ",", "1,a,b", '1,"a,b"'),
        ("JobID,Nodes,User", ",", "1,n[1,3],u", '1,"n[1,3]",u'),
        ("JobID,ReqTRES,AllocTRES", ",", "1,cpu=1,mem=2G,cpu=2,mem=4G", '1,"cpu=1,mem=2G","cpu=2,mem=4G"'),
        ("JobID|ReqTRES|AllocTRES", "|", "1|cpu=1|mem=2G|", "1|cpu=1|mem=2G|"),
        ("JobID|JobName", "|", "1" + "|a" * 100, '1|"a' + "|a" * 99 + '"'),
        ("JobID|User|", "|", "1|u", "1|u"),
        ("JobID|User", "|", "# comment", "# comment"),
        ("JobID|User", "|", "Total", "Total"),
    ],
)
def test_cells_are_quoted_as_needed(headings, delimiter, line, expected):
    assert rows(headings, line, delimiter) == [expected]


@pytest.mark.parametrize(
    ("headings", "body", "message"),
    [
        ("JobID|Partition", "1|a\n2|a|b", "line 3: the row has 3 cells, but"),
        ("JobID|User", "1|a||b", "line 2: the row has 4 cells, but"),
        ("JobName|User|Comment", "a|b|c|d", "unclear which cell"),
        ("JobID|JobName", "1" + "|a" * 101, "102 cells"),
        ("JobID|User|", "1", "1 cell; the header has 3"),
        ("JobID|JobName", "text", "line 2: the row has 1 cell;"),
        ("JobID|User", "1|u\ntext", "line 3: the row has 1 cell;"),
        ("JobID|User|JobName", "1|u|a\n2|u", "line 3: the row has 2 cells;"),
        ("User|JobID|JobName", "u|1|a\nu|2", "line 3: the row has 2 cells;"),
        ("JobID|JobName|State", "1|a\n2|FAILED", "line 2: the row has 2 cells;"),
        ("JobID|JobName|State", "1|a\nb|no state", "line 2: the row has 2 cells;"),
        ("JobID|User|State", "1|a\nb|FAILED", "line 2: the row has 2 cells;"),
        ("JobName|JobID|State", "a|1\nb|2|FAILED", "line 2: the row has 2 cells;"),
    ],
)
def test_irregular_row_is_an_error(headings, body, message):
    with pytest.raises(InputError, match=message):
        table(headings, body)


@pytest.mark.parametrize(
    ("headings", "body", "expected"),
    [
        ("JobID|JobName|State", "1|a\n2\nb|FAILED", ["1|a 2 b|FAILED", "", ""]),
        ("JobID|User|State", '1|"a\nb"|FAILED', ["1|a b|FAILED", ""]),
        ("JobID|User", '1|"a\nb"', ["1|a b", ""]),
        ("User|JobName|JobID|State", "u|a\nb|1|FAILED", ["u|a b|1|FAILED", ""]),
    ],
)
def test_lines_of_one_row_are_joined(headings, body, expected):
    assert rows(headings, body) == expected


def test_row_has_at_most_200_lines():
    assert rows("JobID|JobName|State", "1|a" + "\n" * 199 + "b|FAILED")[0].endswith("b|FAILED")
    with pytest.raises(InputError, match="line 2: the row has 2 cells"):
        table("JobID|JobName|State", "1|a" + "\n" * 200 + "b|FAILED")


@pytest.mark.parametrize(("headings", "line"), [("JobID|JobName", '1|"a'), ("User|JobName", "u|a")])
def test_line_without_cells_continues_the_last_cell_of_free_text(headings, line):
    result = table(headings, f"{line}\nrest")
    assert "a rest" in result.text
    assert [notice.message for notice in result.notices] == [
        "f: read 1 line as the rest of the previous job's JobName (first in line 3)"
    ]
