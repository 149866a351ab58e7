"""Parse and format the string form of taints and tolerations that entities use."""

from collections.abc import Iterable
from functools import lru_cache

import numpy as np
import numpy.typing as npt

from k8slab.domain.cluster.columns import Codes, Taint, Taints, Toleration, Tolerations
from k8slab.domain.cluster.manifest_taints import EFFECTS as EFFECTS


def parse_taint(text: str) -> Taint:
    """Parse "key=value:Effect", where the value and the effect are optional. Never raises.

    The part after the last colon is an effect only if Kubernetes defines it. A malformed taint therefore repels pods
    instead of being ignored.

    >>> parse_taint("gpu=a100:NoExecute"), parse_taint("gpu")
    (Taint(key='gpu', value='a100', effect='NoExecute'), Taint(key='gpu', value='', effect='NoSchedule'))
    """
    pair, effect = _split_effect(text)
    key, _, value = pair.partition("=")
    return Taint(key, value, effect or "NoSchedule")


@lru_cache(maxsize=1024)  # The workloads of a dump repeat few distinct tolerations.
def parse_toleration(text: str) -> Toleration:
    """Parse "key=value:Effect". Omitting the value or the effect matches any, and the key "*" matches any key.

    "key:NoExecute@30" tolerates the taint for 30 seconds.

    >>> parse_toleration("gpu").tolerates(parse_taint("gpu=a100:NoExecute"))
    True
    >>> parse_toleration("gpu=v100").tolerates(parse_taint("gpu=a100"))
    False
    >>> parse_toleration("gpu:NoExecute@30").seconds
    30
    """
    timed, _, seconds = text.rpartition("@")
    # "@" starts a duration only after an effect. Elsewhere, it is part of the key or the value.
    has_duration = seconds.isascii() and seconds.isdigit() and _split_effect(timed)[1]
    duration_s = int(seconds) if has_duration else None
    pair, effect = _split_effect(text if duration_s is None else timed)
    key, equal, value = pair.partition("=")
    return Toleration("" if key == "*" else key, "Equal" if equal else "Exists", value, effect, duration_s)


def taint_text(taint: Taint) -> str:
    """Format a taint for `parse_taint`."""
    return f"{taint.key}{'=' + taint.value if taint.value else ''}:{taint.effect}"


def toleration_text(toleration: Toleration) -> str:
    """Format a toleration for `parse_toleration`."""
    value = "" if toleration.operator == "Exists" else f"={toleration.value}"
    effect = f":{toleration.effect}" if toleration.effect else ""
    duration = "" if toleration.seconds is None else f"@{toleration.seconds}"
    return f"{toleration.key or '*'}{value}{effect}{duration}"


def soft_taints(taints: Iterable[Taints]) -> set[Taint]:
    """Return the PreferNoSchedule taints of the given nodes."""
    return {taint for node_taints in taints for taint in node_taints if taint.effect == "PreferNoSchedule"}


def any_untolerated(taints: Iterable[Taint], tolerations: Tolerations) -> bool:
    """Return whether any of the taints is not tolerated."""
    return any(not any(toleration.tolerates(taint) for toleration in tolerations) for taint in taints)


def soft_tainted_nodes(taints: Codes[Taints], tolerations: Tolerations) -> npt.NDArray[np.bool_]:
    """Return bool[N]: the nodes with a PreferNoSchedule taint that is not tolerated."""
    verdicts = [any_untolerated(soft_taints([node_taints]), tolerations) for node_taints in taints.values]
    # The code -1 selects the appended False.
    return np.array([*verdicts, False], dtype=np.bool_)[taints.codes]


def _split_effect(text: str) -> tuple[str, str]:
    """Split "key=value:Effect" into the pair and the effect, which is "" if the text ends with no known effect."""
    pair, _, effect = text.rpartition(":")
    return (pair, effect) if effect in EFFECTS and pair else (text, "")
