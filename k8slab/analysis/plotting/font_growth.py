"""Let a figure grow with `font.size`, and find the size that it would have with the default font."""

import matplotlib as mpl
from matplotlib.figure import Figure


def font_scale() -> float:
    """Return the user's `font.size` as a multiple of the default."""
    return float(mpl.rcParams["font.size"] / mpl.rcParamsDefault["font.size"])


def grown(inches: float) -> float:
    """Return a length that has room for the user's font. It never shrinks."""
    return inches * max(font_scale(), 1.0)


def set_scaled_size(figure: Figure, width: float, height: float, scale: float) -> None:
    """Give a figure a multiple of its size for the default font."""
    figure.set_size_inches(scale * width, scale * height)
    vars(figure)["k8slab_scale"] = figure.get_figwidth(), scale


def scale_of(figure: Figure) -> float:
    """Return the scale of `set_scaled_size`, or 1 if the user has chosen the size."""
    width, scale = vars(figure).get("k8slab_scale", (0.0, 1.0))
    return float(scale) if width == figure.get_figwidth() else 1.0
