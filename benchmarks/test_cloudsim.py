"""The consolidation experiment of Beloglazov and Buyya (2012), against CloudSim 3.0.3 and a loop by hand.

Needs the environment variable K8SLAB_DATA: a folder whose subfolder `planetlab/20110303` has the 1,052 traces of that
day, from the repository Cloudslab/cloudsim. With `--small`, the traces are generated.
"""

import numpy as np
import pytest

from benchmarks.measuring import data_path, report
from benchmarks.sizes import SMALL, assert_full_size, check_answer
from tests.support.vm_consolidation import DETECTORS, Datacenter, Outcome, by_hand, generated, simulated

# THR-MMT-0.8 and LR-MMT-1.2 in CloudSim, patched to read the traces in the order of their names. That order decides the
# types of the VMs.
CLOUDSIM = {"thr": Outcome(kwh=192.62, migrations=26_711), "lr": Outcome(kwh=163.48, migrations=27_859)}


def planetlab() -> Datacenter:
    traces = sorted(data_path("planetlab", "20110303").iterdir())
    return Datacenter(hosts=800, percent=np.array([np.loadtxt(trace) for trace in traces]))


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("policy", CLOUDSIM)
def test_energy_is_within_one_and_a_half_percent_of_cloudsim(policy):
    center = generated() if SMALL else planetlab()
    outcome = simulated(center, DETECTORS[policy])
    report(policy, f"{outcome.kwh:.2f} kWh and {outcome.migrations:,} migrations")
    check_answer(round(outcome.kwh, 4), outcome.migrations)
    assert outcome == pytest.approx(by_hand(center, DETECTORS[policy]), rel=1e-6)
    assert_full_size(outcome.kwh == pytest.approx(CLOUDSIM[policy].kwh, rel=0.015), f"CloudSim has {CLOUDSIM[policy]}")
