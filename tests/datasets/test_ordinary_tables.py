"""Aligned text and JSON Lines are tables."""

from io import StringIO

import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.simulation import RecordedLoad


@pytest.mark.parametrize(
    "text",
    [
        "POD   CPU REQUESTS   MEMORY REQUESTS\nweb   100m           1Gi\napi   2              2Gi\n",
        "POD   CPU REQUESTS   MEMORY REQUESTS\r\nweb   0.1 cores      1 GiB\r\napi   2 cores        2 GiB\r\n",
        "  pod name  cpu (m)  memory (GiB)\n       web      100             1\n       api     2000             2\n",
        "pod cpu  memory\nweb 0.1  1Gi\napi 2    2Gi\n",
        '{"pod": "web", "cpu": 0.1, "memory": "1Gi"}\n{"pod": "api", "cpu": 2, "memory": "2Gi"}\n',
    ],
)
def test_pods_are_read(text):
    assert k8slab.Workload.load(StringIO(text)).requests[:, :2].tolist() == [[100, 2**30], [2000, 2**31]]


@pytest.mark.long
def test_aligned_load_may_have_spaces_but_no_empty_cell():
    text = "Time               web app   db\n2026-01-01 10:00   1         3\n2026-01-01 10:01   2         4\n"
    assert RecordedLoad.from_file(StringIO(text), column="web app", cpu_per_unit=1).cpu_milli.tolist() == [1000, 2000]
    with pytest.raises(InputError, match="line 4: a cell is missing"):
        RecordedLoad.from_file(StringIO(text + "2026-01-01 10:02             5\n"), column="web app")
