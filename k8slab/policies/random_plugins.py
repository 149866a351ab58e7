"""Find the user's plugins that draw their own random numbers."""

from __future__ import annotations

from k8slab.domain.notices import Notice
from k8slab.policies.node_plugins.plugin import NodePlugin
from k8slab.policies.policy import Policy
from k8slab.policies.user import UserFilter, UserScore


def random_notices(policy: Policy) -> list[Notice]:
    """Return a notice for each such plugin of a policy."""
    items = [item for one in policy.profiles for item in (*one.filters, *(score for score, _ in one.scores))]
    names = [item.name for item in items if isinstance(item, NodePlugin) and item.source.draws_random_numbers]
    names += [
        item.name for item in items if isinstance(item, UserScore | UserFilter) and item.plugin.draws_random_numbers
    ]
    advice = (
        "which `seed` does not control, so a repeated run or a replayed decision can differ. For seeded choices, use "
        'the policy "random" or ties="random".'
    )
    return [Notice("random-plugin", f"Plugin {name!r} draws random numbers, {advice}") for name in dict.fromkeys(names)]
