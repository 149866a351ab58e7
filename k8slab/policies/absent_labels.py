"""Find the label keys and values that a user's plugins name, and that no node has."""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from k8slab.domain.notices import Notice
from k8slab.policies.node_plugins.plugin import NodePlugin
from k8slab.policies.random_plugins import custom_plugins
from k8slab.policies.user import ArrayPlugin
lazy from k8slab.domain.cluster.columns import Codes
lazy from k8slab.policies.label_use import LabelUse
lazy from k8slab.policies.policy import Policy

ABSENT_LABEL: Final = "absent-label"


def label_uses(policy: Policy) -> Iterator[tuple[str, LabelUse]]:
    """Yield each label that a plugin declares, after the name of the plugin."""
    for plugin in custom_plugins(policy):
        if isinstance(plugin, NodePlugin | ArrayPlugin):
            function = plugin.source if isinstance(plugin, NodePlugin) else plugin.plugin
            for item in function.declared.values():
                if item.label_use is not None:
                    yield plugin.name, item.label_use


def label_notices(
    policy: Policy, labels: Mapping[str, Codes[str]], others: Mapping[str, Collection[str]] | None = None
) -> list[Notice]:
    """Return one notice for each absent label. `others` has the values of each key on earlier and possible nodes."""
    messages = [use.problem(plugin, labels, others or {}) for plugin, use in label_uses(policy)]
    return [Notice(ABSENT_LABEL, message) for message in dict.fromkeys(messages) if message]
