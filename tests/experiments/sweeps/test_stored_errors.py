"""A sweep stores no message and no source line that can hold a credential."""

import json
import pickle
from dataclasses import replace

import pytest

import k8slab

CLUSTER = k8slab.Cluster.synthetic(2)
PODS = k8slab.Workload.synthetic(2)
SECRET = "MARKED"


@k8slab.score_plugin
def failing(free_cpu_milli, score):
    raise ValueError(123456)


def study(case, seed):
    if case == "message":
        raise RuntimeError(SECRET.lower().upper() + "-token")
    if case == "line":
        return len("MARKED-in-the-source") / 0
    if case == "quoted by k8slab":
        k8slab.schedule(CLUSTER, PODS, SECRET + "-policy")
    if case == "in a plugin":
        k8slab.schedule(CLUSTER, PODS, failing)
    if case == "of k8slab":
        k8slab.Cluster.synthetic(-3)
    return 1


def run(cases, out, **options):
    with pytest.warns(RuntimeWarning, match="runs failed") as caught:
        result = k8slab.sweep(study, {"case": ["fine", *cases]}, seeds=1, workers=1, out=out, progress=False, **options)
    return result, " ".join(str(item.message) for item in caught)


def stored(folder):
    return b"".join(path.read_bytes() for path in folder.rglob("*") if path.is_file())


@pytest.mark.parametrize("case", ["message", "line", "quoted by k8slab", "in a plugin"])
def test_a_credential_reaches_no_file(tmp_path, case):
    result, _ = run([case], tmp_path / "first")
    result.save(tmp_path / "second")
    assert b"MARKED" not in stored(tmp_path)
    assert b": 123456" not in stored(tmp_path)
    loaded = k8slab.load(tmp_path / "second").failures
    assert loaded["error"].item() == result.failures["error"].item().partition(":")[0]
    assert f'"{__file__}", line' in loaded["traceback"].item()


def test_the_full_message_is_in_memory_and_in_the_warning(tmp_path):
    result, warning = run(["message"], tmp_path)
    assert result.failures["error"].item() == "RuntimeError: MARKED-token"
    assert "MARKED-token" in warning
    assert "MARKED" not in result.text + result.methods() + result._report_html()
    assert pickle.loads(pickle.dumps(result.failures))["error"].item() == "RuntimeError: MARKED-token"


def test_a_message_from_the_values_of_k8slab_is_stored(tmp_path):
    result, _ = run(["of k8slab"], tmp_path)
    assert k8slab.load(tmp_path).failures["error"].item() == result.failures["error"].item()
    assert "-3" in result.failures["error"].item()


def test_resuming_cleans_the_journal_of_an_earlier_release(tmp_path):
    run(["message"], tmp_path)
    journal = tmp_path / "runs.jsonl"
    entries = [json.loads(line) for line in journal.read_text().splitlines()]
    (failed,) = (entry["outcome"] for entry in entries if "error" in entry.get("outcome", ()))
    failed.update(error="RuntimeError: MARKED-token", traceback=failed["traceback"] + '    login("MARKED")\n')
    journal.write_text("".join(json.dumps(entry) + "\n" for entry in entries))
    result = k8slab.sweep(study, {"case": ["fine"]}, seeds=1, workers=1, out=tmp_path, resume=True, progress=False)
    assert result.frame["value"].tolist() == [1]
    assert b"MARKED" not in stored(tmp_path)


@pytest.fixture
def old_sweep(tmp_path):
    """A sweep as 0.17.0 made it, with whole messages and source lines in its frames."""
    result, _ = run(["message", "line", "of k8slab"], tmp_path / "new")
    versions = {**result.versions, "k8slab": "0.17.0"}
    return replace(result, versions=versions, frame=result.frame, failures=result.failures)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.InputWarning")
@pytest.mark.parametrize("route", ["folder", "pickle"])
def test_errors_of_an_earlier_release_are_cleaned_on_reading(old_sweep, route, tmp_path):
    old_sweep.frame["twice"] = 2 * old_sweep.frame["value"]
    old_sweep.save(tmp_path / "old")
    assert b"MARKED" in stored(tmp_path / "old")
    loaded = k8slab.load(tmp_path / "old") if route == "folder" else pickle.loads(pickle.dumps(old_sweep))
    loaded.save(tmp_path / "saved")
    loaded.to_html(tmp_path / "saved" / "shared.html")
    assert b"MARKED" not in stored(tmp_path / "saved") + pickle.dumps(loaded) + loaded.text.encode()
    errors = ["RuntimeError", "ZeroDivisionError", old_sweep.failures["error"].iloc[-1]]
    assert loaded.failures["error"].tolist() == loaded.frame["error"].dropna().tolist() == errors
    assert loaded.failures["traceback"].str.contains(", in study").all()
    assert loaded.frame["twice"].iloc[0] == 2


def test_pickle_of_a_new_sweep_keeps_the_messages_in_the_users_frames(tmp_path):
    result, _ = run(["message"], tmp_path)
    assert pickle.loads(pickle.dumps(result)).failures["error"].item() == "RuntimeError: MARKED-token"
