"""The policies of a saved result, which holds the settings of custom plugins but not their code."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Never

from k8slab.errors import PluginError, UnknownName
from k8slab.experiments import manifest as manifests
from k8slab.experiments.released_policies import under_recorded_names
from k8slab.policies import Policy


@dataclass(frozen=True, eq=False)
class UnavailablePlugin:
    """Takes the place of a custom plugin, whose code a saved result does not hold. Running it is an error."""

    entry: Mapping[str, Any]

    highest = float("inf")
    every_ns = 0

    @property
    def name(self) -> str:
        """The name of the original plugin."""
        return str(self.entry["name"])

    def arguments(self) -> dict[str, Any]:
        """Return the recorded settings of the original plugin."""
        return {key: value for key, value in self.entry.items() if key not in ("name", "weight")}

    def _fail(self, *_: object) -> Never:
        raise PluginError(
            f"this needs {manifests.custom_text(self.entry)}, whose code is not saved with a result. "
            "Pass its policy, as in k8slab.load(path, policies=[...])"
        )

    # The methods through which a score, a filter, an order or a batch function is run.
    raw = normalize = refuse = sort = assign = _fail


def saved_policies(entries: list[dict[str, Any]], custom: tuple[Policy, ...]) -> tuple[Policy, ...]:
    """Rebuild the policies of a manifest. Raises UnknownName for a custom policy that the result lacks."""
    names = [entry["name"] for entry in entries]
    for policy in custom:
        if under_recorded_names(policy, names).name not in names:
            raise UnknownName("policy", policy.name, names, "It is not a policy of the saved result.")
    return manifests.policies({"policies": entries}, custom, substitute=UnavailablePlugin)
