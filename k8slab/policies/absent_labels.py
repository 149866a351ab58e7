"""Warns of node labels that a user's plugin reads but that no node has, which usually means a typo.

Such a plugin runs without an error, but treats all nodes alike, so the result would silently be wrong.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from k8slab.domain.notices import Notice
from k8slab.policies.node_plugins.plugin import NodePlugin
from k8slab.policies.random_plugins import custom_plugins
from k8slab.policies.user import ArrayPlugin
lazy from k8slab.domain.cluster.columns import Codes
lazy from k8slab.policies.label_use import LabelUse
lazy from k8slab.policies.policy import Policy

# The code of the notices.
ABSENT_LABEL: Final = "absent-label"


def label_uses(policy: Policy) -> Iterator[tuple[str, LabelUse]]:
    """Yield the name of each user's plugin with each label that it reads: a key, and any values that it looks for."""
    for plugin in custom_plugins(policy):
        # Only these two kinds of plugin declare their inputs. They keep the user's function under different names.
        if isinstance(plugin, NodePlugin | ArrayPlugin):
            function = plugin.source if isinstance(plugin, NodePlugin) else plugin.plugin
            for declared_input in function.declared.values():
                if declared_input.label_use is not None:
                    yield plugin.name, declared_input.label_use


def label_notices(
    policy: Policy, labels: Mapping[str, Codes[str]], other_values: Mapping[str, Collection[str]] | None = None
) -> list[Notice]:
    """Return a notice for each label key or value that a plugin of the policy reads, and that does not exist.

    labels       : by key, the column of the current nodes' values
    other_values : by key, further values that count as existing, such as those of nodes that an autoscaler can launch
    """
    # The message is "" for a label that exists. Several inputs of a plugin can give the same message.
    messages = [use.problem(plugin_name, labels, other_values or {}) for plugin_name, use in label_uses(policy)]
    return [Notice(ABSENT_LABEL, message) for message in dict.fromkeys(messages) if message]
