"""A sample of the results of Tiresias, Pollux and Gavel. `tests.support.simulation.gpu_jobs` compares all."""

import pandas as pd
import pytest
from typer.testing import CliRunner

from k8slab.cli import app
from tests.support.simulation import gpu_jobs

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not gpu_jobs.FOLDER.exists(), reason="needs ../shared"),
]
SAMPLES = {
    "tiresias": lambda key: key[:2] == ("tiresias-60", 2) or key == ("ties", 3, 4, "dlas-gpu-2", "count"),
    "pollux": lambda key: key == (0.5, 2),
    "optimus": lambda key: key == (0.5, 1),
    "gavel": lambda key: key[0] == "51b7ef",
}


@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("part", SAMPLES)
def test_jobs_equal_the_results_of_the_authors(part):
    keys = [key for key in gpu_jobs.runs(part).groups if SAMPLES[part](key)]
    assert keys
    assert [key for key in keys if not gpu_jobs.CHECKS[part](key).all()] == []


@pytest.mark.parametrize(("name", "nodes", "gpus"), [("ties", 3, 4)])
def test_replay_command_gives_the_recorded_end_times(name, nodes, gpus, tmp_path):
    path, queues = gpu_jobs.FOLDER / "tiresias/traces" / f"{name}.csv", ["-q", "srtf", "-q", "srsf", "-q", "tiresias"]
    output = ["--no-report", f"--out={tmp_path}/out"]
    result = CliRunner().invoke(app, ["replay", str(path), f"--gpus={nodes * gpus}", *queues, *output])
    assert result.exit_code == 0, result.output
    jobs, origin_s = pd.read_csv(tmp_path / "out/jobs.csv"), pd.read_csv(path)["submit_time"].min()
    for queue, policy in {"srtf": "shortest", "srsf": "shortest-gpu", "tiresias": "dlas-gpu"}.items():
        recorded = gpu_jobs.runs("tiresias").get_group((name, nodes, gpus, policy, "count"))
        assert (jobs["end_s"][jobs["queue"] == queue] + origin_s).tolist() == recorded["end"].tolist()
