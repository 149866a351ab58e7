"""The time of a step does not grow with the data that the user's controller writes or reads."""

import time

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.sizes import assert_full_size, check_answer, sized

STEPS = sized(1000, 20)
TABLES = {
    "log": lambda rows: [{"time_s": 0.0} for _ in range(rows)],
    "records": lambda rows: [{"minute": minute, "cpu": 2.0} for minute in range(rows)],
    "dict": lambda rows: dict.fromkeys(range(rows), 2.0),
    "array": lambda rows: np.full(rows, 2.0),
    "frame": lambda rows: pd.DataFrame({"minute": range(rows), "cpu": 2.0}),
}


class Plain:
    period = "1m"

    def reconcile(self, cluster, actions):
        actions.scale("web", 2)


def with_table(table, writes):
    """Return a controller like `Plain`. It does not index the table, which would add the library's own time."""

    class WithTable:
        period = "1m"

        def reconcile(self, cluster, actions):
            if writes:
                table.append({"time_s": cluster.time_s})
            actions.scale("web", min(len(table), 2))

    return WithTable()


def seconds_of_steps(controller):
    web = k8slab.simulation.Deployment("web", {"cpu": 1})
    run = k8slab.Simulation(k8slab.Cluster.synthetic(4), web, controllers=[controller]).start("1d").advance("1m")
    started = time.process_time()
    for _ in range(STEPS):
        run.advance("1m")
    seconds = time.process_time() - started
    assert len(run.frames.pods) == 2
    return seconds


@pytest.mark.parametrize("rows", sized([500, 10_000, 100_000], [500]))
@pytest.mark.parametrize("kind", TABLES)
def test_step_takes_at_most_twice_as_long_with_a_table(kind, rows):
    table = TABLES[kind](rows)
    controllers = Plain(), with_table(table, writes=kind == "log")
    plain, with_data = np.min([[*map(seconds_of_steps, controllers)] for _ in range(3)], axis=0)
    print(f"\n{kind} of {rows:,} rows: {with_data / STEPS * 1e6:.0f} us per step, {with_data / plain:.2f} times")
    assert len(table) == rows + (3 * (STEPS + 1) if kind == "log" else 0)
    check_answer(len(table))
    assert_full_size(with_data <= 2 * plain)
