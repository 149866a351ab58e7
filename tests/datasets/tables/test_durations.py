"""A duration with units means the same in a table as in an argument."""

import pytest

from k8slab import InputError, Workload
from k8slab.domain.node_autoscaling.karpenter.do_not_disrupt import protection_ns
from k8slab.units import duration_ns


def cell_ns(text):
    pods = Workload.from_frame({"pod": ["p"], "cpu": [1], "memory": ["1Gi"], "duration_s": [text]})
    return int(pods.duration_ns[0])


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        *((text, 5400) for text in ("1h30m", "1h 30m", "90 min", "1.5 hours", "1 hr 30 mins", "PT1H30M", ".5h1h")),
        ("2 weeks", 1_209_600),
        ("P1DT1S", 86_401),
        ("1500 milliseconds", 1.5),
        ("250000µs", 0.25),
    ],
)
def test_tables_and_arguments_take_the_same_spellings(text, seconds):
    assert cell_ns(text) == duration_ns(text) == seconds * 10**9


@pytest.mark.parametrize("text", ["1 month", "P1M", "1M", "PT", "1h30", "h", "1..5h", "1h-5m", "-5m", "1h" * 101])
@pytest.mark.parametrize("read", [cell_ns, duration_ns])
def test_tables_and_arguments_refuse_the_same_spellings(read, text):
    with pytest.raises(InputError):
        read(text)


def test_annotation_takes_only_what_go_takes():
    assert [protection_ns(text) // 10**9 for text in (".5h", "30m", "30 min", "PT30M", "1d")] == [1800, 1800, 0, 0, 0]
