"""What tells the formats of traces apart, and the variants of WfFormat."""

import io
import json

import pytest

from k8slab import load_trace
from k8slab.datasets.traces.loading import _text_format
from k8slab.datasets.traces.wfformat import _memory_bytes, _task_list, workflow_table
from k8slab.errors import InputError, InputWarning


@pytest.mark.parametrize(
    ("content", "file", "expected"),
    [
        (b"[1]", "a", "batsim"),
        (b"text", "a.json", "batsim"),
        (b"text", "a", None),
        (b'{"workflow": {}}', "a", "wfformat"),
        (b'{"workflow": {}, "profiles": {}}', "a", "batsim"),
    ],
)
def test_format_of_a_text(content, file, expected):
    assert _text_format(content, file, is_mapped=False) == expected


@pytest.mark.parametrize("tasks", [[], 1, [{}, "task"]])
def test_tasks_are_a_list_of_objects(tasks):
    with pytest.raises(InputError, match="has no valid"):
        _task_list({"tasks": tasks}, "tasks", "f")


def test_earlier_memory_field_is_in_kilobytes():
    assert [_memory_bytes(task) for task in ({"memory": 3}, {"memory": 3, "memoryInBytes": 5})] == [3000, 5]


@pytest.mark.parametrize("key", ["files", "inputFiles"])
def test_transfer_of_files_is_reported(key):
    tasks = [{"name": "a", key: ["x"]}, {"name": "b"}]
    (notice,) = workflow_table({"workflow": {"tasks": tasks}}, "f").rows.notices
    assert "the files of 1 task " in notice.message


@pytest.mark.parametrize("files", [3, "x.txt"])
def test_files_are_a_list(files):
    with pytest.raises(InputError, match=r"task 1: inputFiles is .*a list of files"):
        workflow_table({"workflow": {"tasks": [{"name": "a", "inputFiles": files}]}}, "f")


@pytest.mark.parametrize(("size", "label"), [(12, "x=12"), ("12", "x=12"), (None, "x")])
def test_size_of_a_file_may_be_text(size, label):
    tasks = [{"name": "a", "files": [{"name": "x", "link": "input", "sizeInBytes": size}]}]
    assert workflow_table({"workflow": {"tasks": tasks}}, "f").strings("inputs").tolist() == [label]


def test_files_are_not_reported_as_skipped_columns():
    tasks = [{"name": "a", "runtime": 1, "cores": 1, "inputFiles": ["x"], "outputFiles": ["y"]}]
    with pytest.warns(InputWarning) as caught:
        load_trace(io.StringIO(json.dumps({"workflow": {"tasks": tasks}})), "wfformat")
    assert ["FileTransfers" in str(warning.message) for warning in caught] == [True]


def test_task_without_an_identifier_is_named_by_its_number():
    with pytest.raises(InputError, match="task 2"):
        workflow_table({"workflow": {"jobs": [{"name": "a"}, {}]}}, "f")
