"""How the names of files, their sizes and rates are written."""

import pytest

from k8slab import simulation as sim
from k8slab.errors import InputError
from tests.support.simulation.start_delays import pods, simulate


def delay_s(setting, **labels):
    return simulate(pods("x", **labels), setting, until=200).metrics["start_delay_max"][0]


@pytest.mark.parametrize(
    ("inputs", "sizes", "expected_s"),
    [
        ("logs/year=2024", {"logs/year=2024": "1G"}, 10),
        ("logs/year=2024/part-0.parquet", "1G", 10),
        ("logs/day=2024-01-31", "1G", 10),
        ("logs/year=2024=2G", "1G", 20),
        ("logs/year=2024=2G;logs/year=2024", None, 20),
        ("a.dat = 2 GB", "1G", 20),
        ("a.dat=2000000000", "1G", 20),
        ("data=2000000000", {"other": "1G"}, 20),
    ],
)
def test_name_of_a_file_may_contain_an_equals_sign(inputs, sizes, expected_s):
    assert delay_s(sim.FileTransfers(sizes, "100M"), inputs=inputs) == expected_s


@pytest.mark.parametrize("sizes", ["1G", {"logs/year=2024": "1G"}])
def test_entry_that_may_be_a_name_or_a_size_is_refused(sizes):
    with pytest.raises(
        InputError, match="'logs/year=2025' may be a file's name, or the file 'logs/year' of 2025 bytes"
    ):
        delay_s(sim.FileTransfers(sizes, "100M"), inputs="logs/year=2025")


@pytest.mark.parametrize(
    ("rate", "expected_s"), [("100MB/s", 10), ("100 MB", 10), ("1Gbit/s", 8), ("400Mbps", 20), ("0.5 GB/s", 2)]
)
def test_rate_may_have_its_unit(rate, expected_s):
    assert delay_s(sim.ImagePulls("1GB", rate), image="web:1") == expected_s


@pytest.mark.parametrize(("sizes", "likely"), [(500, "500M"), ({"web:1": "1.5"}, "1.5G")])
def test_image_of_a_few_bytes_is_refused_with_the_likely_unit(sizes, likely):
    with pytest.raises(InputError, match=f'Did you mean "{likely}"'):
        sim.ImagePulls(sizes, "100M")


@pytest.mark.parametrize(
    "setting", [sim.FileTransfers(5000, "1k"), sim.ImagePulls("5000B", "1k"), sim.ImagePulls(5, 1)]
)
def test_small_size_is_accepted_for_a_file_with_a_unit_or_in_the_unit_of_the_rate(setting):
    assert delay_s(setting, inputs="a.dat", image="web:1") == 5
