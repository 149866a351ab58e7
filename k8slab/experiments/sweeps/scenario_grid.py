"""A sweep over the keys of a scenario file."""

import copy
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any

from k8slab.analysis.trials.labels import describe_combination
from k8slab.datasets import Workload
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.runtime.run import Run
from k8slab.experiments.runtime.scenario import Scenario, build_scenario
from k8slab.experiments.runtime.scenario_files import protect_named_files
from k8slab.experiments.seeds import seed_list
from k8slab.experiments.sweeps.fingerprint import Fingerprinter
from k8slab.experiments.sweeps.grid import checked_grid, queue_parameter
from k8slab.experiments.sweeps.plan import Plan
from k8slab.simulation.runtime.ineffective import Reasons, refuse_unused, shared_settings
from k8slab.simulation.runtime.run_length import check_default_length
from k8slab.validation import error_context


def parse_settings(settings: Iterable[str]) -> dict[str, list[Any]]:
    """Parse KEY=VALUE,VALUE... arguments. Values are TOML; plain text needs no quotes.

    >>> parse_settings(["cluster.nodes=10,20", "policy=best-fit, kube-default"])
    {'cluster.nodes': [10, 20], 'policy': ['best-fit', 'kube-default']}
    """
    grid: dict[str, list[Any]] = {}
    for setting in settings:
        key, _, text = (part.strip() for part in setting.partition("="))
        if not key or not text:
            raise InputError(f"--set {setting}: expected KEY=VALUE,VALUE,..., such as cluster.nodes=10,20,40")
        if key in grid:
            raise InputError(f"--set {key} is given twice; list all of its values in one option")
        # Read the values as one TOML array. If that fails, as with unquoted text, read each value separately.
        values = parse_value(f"[{text}]")
        grid[key] = values if isinstance(values, list) else [parse_value(item.strip()) for item in text.split(",")]
    return grid


def parse_value(text: str) -> Any:
    """Return the TOML value in a text, or else the text."""
    try:
        return tomllib.loads(f"value = {text}")["value"]
    except tomllib.TOMLDecodeError, RecursionError:
        return text


def scenario_plan(
    table: Mapping[str, Any], source: str, folder: Path | None, grid: Mapping[str, Iterable[Any]], seeds: int
) -> Plan:
    """Build and check the scenario of every combination, so that workers need none of its files.

    The seeds are consecutive, and start at the scenario's.
    """
    values = checked_grid(grid, seeds)
    protect_named_files(table, folder or Path())  # No combination names the files that the grid replaces.
    scenarios: list[Scenario] = []
    datasets: dict[str, Any] = {}
    reasons: list[Reasons] = []
    for labels in product(*values.values()):
        combination = dict(zip(values, labels, strict=True))
        changed = copy.deepcopy(dict(table))
        try:
            for key, label in combination.items():
                _assign(changed, key, values[key][label])
            # As in `k8slab simulate`, a file on the command line is relative to the working directory.
            files = {key: changed[key] for key in ("policy", "queue") if key in combination}
            with shared_settings() as found:
                scenarios.append(_sharing_datasets(build_scenario(changed, source, folder=folder, **files), datasets))
            reasons.append(found)
            check_default_length(scenarios[-1].simulation, scenarios[-1].until)
        except InputError as error:
            if not combination:
                raise
            raise InputError(f"with {describe_combination(combination)}: {error}") from error
    with error_context(source):
        refuse_unused(reasons)
    first_seed = scenarios[0].simulation.seed
    simulations = [scenario.simulation.replaced(seed=0) for scenario in scenarios]
    lengths = [scenario.until for scenario in scenarios]
    return Plan(
        name=Path(source).name,
        function=_run_scenario,
        grid={key: tuple(labeled) for key, labeled in values.items()},
        values={"simulation": simulations, "until": lengths},
        arguments=list(zip(simulations, lengths, strict=True)),
        seeds=seed_list(range(first_seed, first_seed + seeds)),
        queue_parameter=queue_parameter(values),
    )


def _run_scenario(simulation: Any, until: str | float, seed: int) -> Run:
    run: Run = simulation.replaced(seed=seed).run(until)
    return run


def _sharing_datasets(scenario: Scenario, known: dict[str, Any]) -> Scenario:
    """Replace the cluster and the traces with equal ones from earlier scenarios, so that workers get each once."""
    simulation = scenario.simulation
    digest = Fingerprinter().digest
    cluster = known.setdefault(digest(simulation.cluster), simulation.cluster)
    parts = [known.setdefault(digest(part), part) if isinstance(part, Workload) else part for part in simulation.parts]
    return replace(scenario, simulation=simulation.replaced(cluster=cluster, workload=parts))


def _assign(table: dict[str, Any], key: str, value: Any) -> None:
    """Set a dotted key. Missing tables are created; the scenario reader rejects a misspelled one.

    In an array of tables, one part of the key selects a table. For example, "deployment.web.replicas" sets `replicas`
    in the table of the array `deployment` whose name is "web".
    """
    steps = key.split(".")  # the parts of the key that remain
    node: Any = table
    while True:
        if isinstance(node, list):
            node = _select(node, steps, key)
        if not isinstance(node, dict) or not steps:
            raise InputError(f"{key} does not name a key of a table in the scenario")
        step = steps.pop(0)
        if not steps:
            node[step] = value
            return
        node = node.setdefault(step, {})


def _select(tables: list[Any], steps: list[str], key: str) -> Any:
    """Choose from an array of tables by name, kind or index, and consume that step. A single table needs no step."""
    # The tables that each possible step would select. A name or a kind can match several.
    choices = {str(index): [table] for index, table in enumerate(tables)}
    for table in tables:
        names = {table[field] for field in ("name", "kind") if isinstance(table, dict) and field in table}
        for name in names:
            choices.setdefault(str(name), []).append(table)
    if len(steps) > 1 and steps[0] in choices:
        step = steps.pop(0)
        if len(choices[step]) > 1:
            raise InputError(f"{key}: several tables match {step!r}. Choose one by its index, starting at 0")
        return choices[step][0]
    if len(tables) == 1:
        return tables[0]
    raise UnknownName(f"table in {key}", steps[0], choices, "Choose a table by its name, kind or index.")
