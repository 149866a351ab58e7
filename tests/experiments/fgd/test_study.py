"""The FGD study's inputs, and its runs against the published values if they are available."""

import numpy as np
import pandas as pd
import pytest

from k8slab.errors import InputError, UnknownName
from k8slab.experiments.fgd.run import POLICIES, curves, round_like_printf, run_fgd, summary
from k8slab.experiments.fgd.trace import TRACES, read_trace
from k8slab.kernels.scheduling import gpu as kernels
from tests.support.paths import SHARED

DATA, PUBLISHED = SHARED / "data" / "openb", SHARED / "conformance" / "fgd"
published = pytest.mark.skipif(
    not (DATA.is_dir() and PUBLISHED.is_dir()), reason="the traces and published values are not part of the project"
)
TABLES = ("allocation", "frag_amount", "frag_ratio")
DETERMINISTIC = tuple(POLICIES)[1:]
PUBLISHED_TRACES = ("default", "cpu100", "gpushare60", "gpuspec20", "multigpu40")


@pytest.fixture(scope="module")
def tables():
    key = ["trace", "policy", "seed"]
    return {name: pd.read_csv(PUBLISHED / f"{name}.csv.gz").set_index(key).sort_index() for name in TABLES}


# -- order, tuning, typical pods -----------------------------------------------------


@pytest.mark.long
@published
def test_default_trace_arrivals_match_known_values():
    trace = read_trace(DATA, "default")
    arrivals = trace.arrivals(42)
    names = [trace.pod_names[row].removeprefix("openb-pod-") for row in arrivals.pod_rows]
    assert (len(names), names[:5]) == (10866, ["0255", "1685", "6784", "4463", "0602"])
    assert names[8152:8155] == ["3888", "5689", "2936"]
    assert sorted(arrivals.pod_rows[:8152].tolist()) == list(range(8152))
    assert trace.pod_milli[arrivals.pod_rows].sum() == 8_075_080
    ranked = [trace.node_names[row].removeprefix("openb-node-") for row in arrivals.node_rows[:4]]
    assert ranked == ["0260", "0858", "0619", "0582"]
    drawn = kernels._go_intn(arrivals.words.copy(), arrivals.cursors.copy(), 2**31 - 1)
    assert drawn == (7427497515176534052 >> 32) % (2**31 - 1)


@pytest.mark.long
@published
@pytest.mark.parametrize(
    ("name", "seed", "pods", "first", "ranks"),
    [
        ("default", 43, 10793, ["2283", "7248", "5897", "4175", "5883"], ["0764", "0033", "1085", "0775"]),
        ("gpushare100", 42, 16629, [], []),
        ("multigpu50", 42, 6361, ["6825", "2707", "5353"], ["0897", "0168", "1149", "0440"]),
    ],
)
def test_arrivals_of_other_seeds_and_traces_match_known_values(name, seed, pods, first, ranks):
    trace = read_trace(DATA, name)
    arrivals = trace.arrivals(seed)
    assert len(arrivals.pod_rows) == pods
    assert [trace.pod_names[row][-4:] for row in arrivals.pod_rows[: len(first)]] == first
    assert [trace.node_names[row][-4:] for row in arrivals.node_rows[: len(ranks)]] == ranks


@pytest.mark.long
@published
@pytest.mark.parametrize(
    ("name", "taken", "shapes"),
    [("default", 35, 91), ("gpuspec33", 127, 330), ("gpushare100", 21, 49), ("multigpu50", 43, 91)],
)
def test_typical_pod_counts_match_known_values(name, taken, shapes):
    trace = read_trace(DATA, name)
    assert (len(trace.typical.weight), len(trace.shape_names)) == (taken, shapes)
    assert trace.typical.weight.sum() == pytest.approx(1.0)


@pytest.mark.long
def test_embedded_trace_has_the_published_size():
    trace = read_trace(None, "default")
    assert (trace.gpus, len(trace.pod_names), len(trace.shape_names)) == (6212, 8152, 91)
    assert trace.source.startswith("openb, embedded shapes")
    run = run_fgd(trace, "06-FGD", 42)
    row = summary(run, curves(run))
    assert 94 < row["alloc_100"] < 97
    assert run.used[-1] + run.nodes.idle.sum() == 6_212_000


# -- runs ---------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.ci_cases(1)
@published
@pytest.mark.parametrize(
    ("policy", "nodes", "first_failed", "failed"),
    [
        ("06-FGD", "0260 1080 0260 0260 0260 0292 1141 0260", 7885, 2532),
        ("05-BestFit", "1080 0292 0016 0431 1052 1052 1141 0985", 7727, 2676),
        ("02-DotProd", "0431 1080 0016 1052 0985 1052 0431 0430", 7505, 2874),
        ("03-GpuClustering", "0260 1080 1032 1033 0882 0292 1141 0431", 7592, 2797),
        ("04-GpuPacking", "0260 1080 1032 1033 0882 0882 0292 0431", 7595, 2794),
    ],
)
def test_first_placements_and_failures_match_known_values(policy, nodes, first_failed, failed):
    trace = read_trace(DATA, "default")
    run = run_fgd(trace, policy, 42)
    assert [trace.node_names[row][-4:] for row in run.node[:8]] == nodes.split()
    assert (int(np.argmax(run.failed)), int(run.failed.sum())) == (first_failed, failed)
    assert sum(count for _, count in run.failed_by_shape()) == failed


@pytest.mark.long
@published
def test_final_state_matches_the_authors_example():
    trace = read_trace(DATA, "default")
    run = run_fgd(trace, "06-FGD", 42)
    assert round_like_printf(run.fragmented)[0] == 866232.55
    assert trace.nodes.cpu.sum() - run.nodes.cpu.sum() == 89_928_302
    assert trace.nodes.memory.sum() - run.nodes.memory.sum() == 328_998_433_325_056
    assert run.used[-1] == 5_919_410
    classes = run.classes()
    assert sum(classes.values()) == pytest.approx(292_590)
    assert sum(classes.values()) - classes["q3_satisfied"] == pytest.approx(run.fragmented[-1], abs=1e-6)
    assert round_like_printf(100 * run.fragmented / (6_212_000 - run.used))[-1] == 99.58


def compare_with_published(tables, trace, policy, seed, table):
    """Return the number of values compared, and those that differ from the published tables."""
    compared, wrong = 0, []
    for name in TABLES:
        expected, got = tables[name].loc[(trace, policy, seed)].to_numpy(), getattr(table, name)
        same = (expected == got) | (np.isnan(expected) & np.isnan(got))
        compared += len(same)
        wrong += [(name, load, expected[load], got[load]) for load in np.flatnonzero(~same).tolist()]
    return compared, wrong


def check_runs(tables, trace, seeds):
    by_seed = pd.read_csv(PUBLISHED / "by_seed.csv").set_index(["trace", "policy", "seed"])
    read = read_trace(DATA, trace)
    for seed in seeds:
        arrivals = read.arrivals(seed)
        for policy in DETERMINISTIC:
            run = run_fgd(read, policy, seed, arrivals)
            table = curves(run)
            assert compare_with_published(tables, trace, policy, seed, table) == (3 * 131, [])
            row = summary(run, table)
            expected = by_seed.loc[(trace, policy, seed)].to_dict()
            assert {key: row[key] for key in expected} == expected


@pytest.mark.ci_cases(1)
@published
@pytest.mark.long
@pytest.mark.parametrize("trace", PUBLISHED_TRACES)
def test_all_published_values_are_reproduced(tables, trace):
    # With seeds 45 and 51 of some traces the clones meet the target exactly.
    check_runs(tables, trace, range(42, 52))


@pytest.mark.long
@published
def test_comparison_detects_a_last_digit_difference(tables):
    trace = read_trace(DATA, "default")
    table = curves(run_fgd(trace, "06-FGD", 42))
    table.frag_amount[100] += 0.01
    compared, wrong = compare_with_published(tables, "default", "06-FGD", 42, table)
    assert (compared, [(name, load) for name, load, *_ in wrong]) == (393, [("frag_amount", 100)])


@pytest.mark.long
@published
def test_random_policy_matches_the_published_mean(tables):
    """Only the distribution is the same, so the means of ten seeds must agree within four standard errors."""
    trace = read_trace(DATA, "default")
    ours = np.array([curves(run_fgd(trace, "01-Random", seed)).allocation for seed in range(42, 52)])
    theirs = tables["allocation"].loc[("default", "01-Random")].to_numpy()
    for load in (100, 130):
        spread = np.sqrt((ours[:, load].var(ddof=1) + theirs[:, load].var(ddof=1)) / 10)
        assert abs(ours[:, load].mean() - theirs[:, load].mean()) < 4 * spread


def test_rounding_matches_printf():
    values = np.array([0.125, 0.375, 1.005, 2.675, 866232.545, 1e6 + 0.005, 3.14159, 0.0])
    assert round_like_printf(values).tolist() == [float(f"{value:.2f}") for value in values.tolist()]


# -- bad input --------------------------------------------------------------------------

NODES = "sn,cpu_milli,memory_mib,gpu,model\nn-0,8000,32768,1,V100M16\nn-1,32000,131072,2,T4\n"
PODS = (
    "name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec\np-0,6000,12288,1,460,\np-1,12000,16384,2,1000,V100M16|T4\n"
)


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "openb_node_list_gpu_node.csv").write_text(NODES)
    (tmp_path / "openb_pod_list_default.csv").write_text(PODS)
    return tmp_path


@pytest.mark.long
@pytest.mark.parametrize(
    ("file", "old", "new", "message"),
    [
        (
            "pod_list_default",
            "V100M16|T4",
            "V100M16|T5",
            r"default\.csv, line 3 \(pod 'p-1'\): gpu_spec is 'V100M16\|T5', but no node has the model 'T5'",
        ),
        (
            "pod_list_default",
            "2,1000",
            "2,500",
            r"3 \(pod 'p-1'\): gpu_milli is 500; expected 1000: a pod with several GPUs takes them whole",
        ),
        (
            "pod_list_default",
            "1,460",
            "1,1460",
            r"2 \(pod 'p-0'\): gpu_milli is 1460; expected milli-GPU per device, 1000",
        ),
        ("pod_list_default", "1,460", "1,0", r"2 \(pod 'p-0'\): num_gpu is 1; expected 0, or milli-GPU per device"),
        ("pod_list_default", "num_gpu", "gpus", r"default\.csv: no column 'num_gpu'; the nearest is"),
        ("node_list_gpu_node", "1,V100M16", "0,", r"node\.csv, line 2 \(node 'n-0'\): gpu is 0; expected 1 or more"),
        ("node_list_gpu_node", "2,T4", "2,", r"node\.csv, line 3 \(node 'n-1'\): model is missing; expected the model"),
        ("node_list_gpu_node", "2,T4", "64,T4", r"node\.csv, line 3 \(node 'n-1'\): gpu is 64; expected 63 or less"),
        ("node_list_gpu_node", "model", "kind", r"gpu_node\.csv: no column 'model'"),
    ],
)
def test_invalid_cell_error_names_file_line_and_column(folder, file, old, new, message):
    path = folder / f"openb_{file}.csv"
    path.write_text(path.read_text().replace(old, new, 1))
    with pytest.raises(InputError, match=message):
        read_trace(folder, "default")


def test_unknown_folder_or_trace_is_reported(folder):
    with pytest.raises(InputError, match="there is no such folder"):
        read_trace(folder / "nowhere", "default")
    with pytest.raises(UnknownName, match=r"unknown pod list 'gpuspec3'"):
        read_trace(folder, "gpuspec3")


@pytest.mark.long
def test_trace_without_gpu_requests_is_rejected(folder):
    pods = PODS.replace("1,460", "0,0").replace("2,1000,V100M16|T4", "0,0,")
    (folder / "openb_pod_list_default.csv").write_text(pods)
    with pytest.raises(InputError, match=r"openb_pod_list_default\.csv: no pod requests a GPU"):
        read_trace(folder, "default")


@pytest.mark.long
def test_small_trace_is_extended_to_the_target_load(folder):
    trace = read_trace(folder, "default")
    run = run_fgd(trace, "06-FGD", 7)
    # The pods request 2,460 of 3,000 milli-GPU. The target is 3,900, and the last clone may overshoot it.
    assert sorted(run.pods[:2].tolist()) == [0, 1]
    assert run.arrived[1] == 2460
    assert run.arrived[-1] < 3900 + 2000


def test_study_has_17_traces():
    assert len(set(TRACES)) == 17
