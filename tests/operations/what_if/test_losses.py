"""The headline of an answer about the loss of each node."""

import pandas as pd
import pytest

from k8slab.operations.what_if.losses import LossAnswer


@pytest.mark.parametrize(("count", "ending"), [(5, ": a, b, c, d and e."), (6, ".")])
def test_up_to_five_unsafe_nodes_are_named(count, ending):
    losses = pd.DataFrame(
        {"lost": list("abcdefg"), "verdict": ["unsafe"] * count + ["safe"] * (7 - count), "outages": 0}
    )
    answer = LossAnswer(question="", inputs={}, notices=(), unit="node", losses=losses, findings=pd.DataFrame())
    assert answer.headline == f"Unsafe. {count} of 7 nodes cannot be lost{ending}"
