"""A pod starts once it has its items, and does nothing before."""

import numpy as np

from tests.laws.building import services
from tests.laws.evidence import EPS, exceeds, rows
from tests.laws.facts import Described
from tests.laws.registry import law


@law(Described)
def start_delays(x):
    if "start_delays" not in x.study:
        return
    items = x.frames.start_delays
    yield "an item comes after the binding", rows(items, items.ready_s < items.bound_s - EPS)
    yield "a pod starts with all its items", rows(items, items.start_s.notna() & ~(items.ready_s <= items.start_s))
    yield "only a fetch takes time", rows(items, (items.outcome == "fetched") & (items.ready_s <= items.bound_s))
    succeeded = (x.stays.ended_by == "succeeded").to_numpy(bool)
    yield (
        "no pod succeeds without running",
        rows(x.stays, succeeded & ~(x.active & ~x.delayed).any(axis=1) & x.delayed.any(axis=1)),
    )
    for part in services(x.study) if not x.leaderless.any() else ():
        started = (x.active & ~x.delayed)[x.of(part["name"])].sum(axis=0)
        yield "only started pods serve", exceeds(x.replicas(part["name"], "serving"), started)
    for setting in x.study["start_delays"]:
        if setting["kind"] == "images" and setting.get("serial", True):
            pulls = items[(items.kind == "image") & (items.outcome == "fetched")].dropna(subset="ready_s")
            length_s = 1000 / int(setting["bytes_per_second"].removesuffix("M"))
            gaps_s = pulls.sort_values("ready_s").groupby("node").ready_s.diff().fillna(np.inf)
            yield "one pull at a time", exceeds(length_s, gaps_s.to_numpy(), 1e-6)
