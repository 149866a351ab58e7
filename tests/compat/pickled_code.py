"""Objects that hold users' functions and classes, as a release pickled them.

    python -m tests.compat.pickled_code record RELEASE    writes RELEASE/user_code/. Run it only with that release.
    python -m tests.compat.pickled_code open RELEASE      prints what each pickle gives now, as JSON

The folder's `cell.txt` runs as a notebook's cell does: in `__main__`, and without a file. It runs again before the
pickles are opened, because `pickle` stores a class by its name. Pickles of `cloudpickle` hold their classes, and are
opened first, without the cell. Both kinds hold bytecode. Under another minor version of Python, each pickle must
open with its data, and using its code may raise the error that names both versions.
"""

import json
import pickle
import sys
import warnings
from pathlib import Path

import cloudpickle

import k8slab

PYTHON = "{}.{}".format(*sys.version_info)


def folder_of(release):
    return Path(__file__).with_name(release) / "user_code"


def expected_of(release):
    return json.loads((folder_of(release) / "expected.json").read_bytes())


def read_policy(policy):
    cluster = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 4, "memory": "8Gi", "label:zone": list("xyxz")})
    pods = k8slab.Workload.from_frame({"count": [6], "cpu": 1, "memory": "1Gi"})
    return k8slab.schedule(cluster, pods, policy, progress=False).to_frame()["node"].tolist()


def read_placement(placement):
    explained = placement.explain(placement.workload.names[3]).chosen
    return [placement.to_frame()["node"].tolist(), explained, read_policy(placement.policy)]


def read_comparison(comparison):
    repeated = [
        comparison.placement(name, 1).to_frame()["node"].tolist() for name in comparison.frame["policy"].unique()
    ]
    return [comparison.frame["nodes_used"].tolist(), repeated]


def read_sweep(sweep):
    return sweep.frame[["nodes", "seed", "nodes_used"]].to_numpy().tolist()


def read_simulation(simulation):
    run = simulation.run("270s", progress=False)
    return [run.frames.pods["node"].tolist(), run.controllers["Ramp"].replicas, run.metrics["nodes_touched"][0]]


def read_queue(simulation):
    return simulation.run("completion", progress=False).frames.jobs["start_s"].tolist()


def read_pods(simulation):
    return simulation.run("10m", progress=False).frames.pods["node"].fillna("").tolist()


def read_rows(result):
    """Return the first three columns, because later releases may add others."""
    return result.to_frame().iloc[:, :3].to_csv(lineterminator="\n")


def read_roles(run):
    return run.roles()[["member", "role"]].to_numpy().tolist()


def read_env(env):
    steps = []
    for _ in range(3):
        mask = env.action_masks()
        steps.append([mask.tolist(), round(float(env.step(int(mask.argmax()))[1]), 6)])
    return steps


def read_new_env(env):
    env.reset(seed=0)
    return read_env(env)


def run_cell(source):
    """Run code in a `__main__` that has no file, and return its variables."""
    main = sys.modules["__main__"] = type(sys)("__main__")
    exec(compile(source, "<cell>", "exec"), vars(main))
    return vars(main)


def read(reader, value):
    return json.loads(json.dumps(globals()[f"read_{reader}"](value), default=lambda number: number.item()))


def record(release):
    folder = folder_of(release)
    # A few of k8slab's own functions are stored with their file's name. Text of equal length keeps the pickle valid.
    installed = bytes(Path(k8slab.__file__).parents[1])
    cases = {}
    for name, (pickler, reader, make) in run_cell((folder / "cell.txt").read_text("utf-8"))["CASES"].items():
        value = make()
        data = {"pickle": pickle, "cloudpickle": cloudpickle}[pickler].dumps(value)
        (folder / f"{name}.pickle").write_bytes(data.replace(installed, b"_" * len(installed)))
        # The expected value comes from the object itself, and not from its pickle.
        cases[name] = {"needs_cell": pickler == "pickle", "reader": reader, "value": read(reader, value)}
    expected = {"k8slab": k8slab.__version__, "python": PYTHON, "cases": cases}
    (folder / "expected.json").write_text(json.dumps(expected, indent=1) + "\n", encoding="utf-8")


def data_of(reader, value):
    """Return the part of a reader's result that needs no code of the user's, if it has one."""
    repr(value)
    if reader == "placement":
        return value.to_frame()["node"].tolist()
    return value.frame["nodes_used"].tolist() if reader == "comparison" else None


def open_all(release):
    """Return the data of each pickle, and what using it gives. Of the errors, only PluginError is a result."""
    folder, found = folder_of(release), {}
    for needs_cell in (False, True):
        run_cell((folder / "cell.txt").read_text("utf-8") if needs_cell else "")
        for name, case in expected_of(release)["cases"].items():
            if case["needs_cell"] == needs_cell:
                value = pickle.loads((folder / f"{name}.pickle").read_bytes())
                found[name] = {"data": data_of(case["reader"], value)}
                try:
                    found[name]["value"] = read(case["reader"], value)
                except k8slab.errors.PluginError as error:
                    found[name]["error"] = str(error)
    return found


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    match sys.argv[1:]:
        case ["record", name]:
            record(name)
        case ["open", name]:
            print(json.dumps(open_all(name)))
        case _:
            sys.exit(__doc__)
