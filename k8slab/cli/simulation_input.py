"""The input of `k8slab simulate`: a TOML scenario, or a cluster dump with further manifests."""

import re
from pathlib import Path
from typing import Any, Final

from k8slab.cli.console import warn
from k8slab.errors import InputError
from k8slab.files.archives import TAR_SUFFIXES
from k8slab.files.text import STDIN, named_stream, read_text, source_name
lazy from k8slab.datasets.kubernetes.sources import has_manifest_suffix
lazy from k8slab.experiments.runtime.scenario import Scenario, parse_scenario
lazy from k8slab.experiments.runtime.simulation import Simulation
lazy from k8slab.policies.python_file import load_policy
lazy from k8slab.simulation.node_autoscaling.karpenter import Karpenter
lazy from k8slab.simulation.runtime.run_length import ONE_DAY
lazy from k8slab.units import duration_ns

# JSON, or YAML with a kind. A TOML file can begin with "[" too, but not with "[{".
_OBJECTS: Final = re.compile(r"""\A\s*+(?:\[\s*+)?\{|^[ \t-]*+["']?(?:kind|apiVersion)["']?:\s""", re.MULTILINE)


def load_simulation(paths: list[Path], overrides: dict[str, Any], catalogue: Path | None = None) -> Scenario:
    """Read the files. `overrides` holds the keyword arguments of `parse_scenario`. `catalogue` is for a dump."""
    first, *others = paths
    if first.is_dir() or has_manifest_suffix(first) or first.name.lower().endswith(TAR_SUFFIXES):
        return _continue_dump([*paths], overrides, catalogue)
    text = read_text(first, "the scenario")
    if _OBJECTS.search(text):
        copy = named_stream(text.encode(), source_name(first))
        return _continue_dump([copy, *others], overrides, catalogue)
    if others:
        raise InputError(f"{others[0]}: a TOML scenario takes no further files. Name them in the scenario instead")
    if catalogue is not None:
        raise InputError("--catalogue applies to a cluster dump. In a scenario, set the autoscaler's catalogue key")
    if str(first) == STDIN:
        return parse_scenario(text, "stdin", **overrides)
    return parse_scenario(text, str(first), folder=first.parent, **overrides)


def _continue_dump(sources: list[Any], overrides: dict[str, Any], catalogue: Path | None) -> Scenario:
    until = ONE_DAY if overrides["until"] is None else overrides["until"]
    duration_ns(until, "--until", least_ns=1)
    settings = {key: overrides[key] for key in ("policy", "seed", "usage", "warmup") if overrides.get(key) is not None}
    if "policy" in settings:
        settings["policy"] = load_policy(settings["policy"])
    simulation = Simulation.from_kubernetes(sources, catalogue=str(catalogue) if catalogue else None, **settings)
    if catalogue is not None and not any(isinstance(item, Karpenter) for item in simulation.autoscalers):
        warn(f"{catalogue} is not used, because no Karpenter NodePool is simulated.")
    return Scenario(simulation, until, simulation.cluster.source)
