"""Parameter values as text."""

from collections.abc import Mapping, Sequence

from k8slab.domain.metrics.metric import split_unit, unit_symbol, users_metric

# A number or string as it is, or the name of any other value.
Label = str | int | float | bool


def label_text(label: Label) -> str:
    """Return a label for display, without floating-point noise."""
    return f"{label:.10g}" if isinstance(label, float) else str(label)


def of_one_type(labels: Sequence[Label]) -> list[Label]:
    """Return the labels of a parameter for a frame: as text, if they mix texts, numbers and truth values.

    >>> of_one_type(["None", 2]), of_one_type([0.5, 2])
    (['None', '2'], [0.5, 2])
    """
    kinds = {(isinstance(label, str), isinstance(label, bool)) for label in labels}
    texts: list[Label] = list(map(str, labels))
    return texts if len(kinds) > 1 and len(set(texts)) == len(texts) else list(labels)


def describe_combination(labels: Mapping[str, Label]) -> str:
    """Return a combination as the user wrote it.

    >>> describe_combination({"policy": "best-fit", "weight": 0.1 + 0.2})
    'policy=best-fit, weight=0.3'
    """
    return ", ".join(f"{name}={label_text(label)}" for name, label in labels.items())


def readable_combination(labels: Mapping[str, Label]) -> str:
    """Return a combination for a sentence or a figure. A unit moves from the name of a parameter to its number.

    >>> readable_combination({"pre_vote": True, "lost_percent": 25, "rtt_ms": 5})
    'pre_vote=True, lost=25 %, rtt=5 ms'
    """
    texts = []
    for name, label in labels.items():
        stem, unit = split_unit(name)
        if unit and isinstance(label, int | float):
            texts.append(f"{stem}={label_text(label)} {unit_symbol(unit)}")
        else:
            texts.append(f"{name}={label_text(label)}")
    return ", ".join(texts)


def parameter_heading(name: str) -> str:
    """Return the name of a parameter for an axis, a legend or a column.

    >>> parameter_heading("rtt_ms"), parameter_heading("pre_vote")
    ('rtt (ms)', 'pre vote')
    """
    return users_metric(name).heading
