"""The labels of a sweep show the fields in which its values differ."""

import pytest

import k8slab
from k8slab.simulation import ImagePulls


def labels(values):
    result = k8slab.sweep(lambda variant, seed: 1, {"variant": values}, seeds=1, workers=1, progress=False)
    return result.frame["variant"].tolist()


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (
            [ImagePulls("1G", bytes_per_second=speed) for speed in ("50M", "100M")],
            ["ImagePulls(bytes_per_second=50M)", "ImagePulls(bytes_per_second=100M)"],
        ),
        ([("best-fit", "fcfs"), ("kube-default", "easy")], ["('best-fit', 'fcfs')", "('kube-default', 'easy')"]),
        ([(1, 2), (1, 3)], ["(1, 2)", "(1, 3)"]),
    ],
)
def test_labels(values, expected):
    assert labels(values) == expected


def test_a_late_difference_is_shown_and_other_texts_stay_checksums():
    shown = labels([{"a": 1, "b": 2, "c": 3, "token": "MARKED-token", "d": last} for last in (77, 88)])
    assert [label[-3:] for label in shown] == ["77)", "88)"]
    assert "MARKED" not in str(labels([("best-fit", f"MARKED-{letter}") for letter in "ab"]))
