"""The notices and the report section about the recommendations of vertical autoscalers."""

from functools import partial
from typing import Final

import pandas as pd

from k8slab.analysis.pod_autoscaling.frame import COLUMNS, FRAME, by_activity, recommendations_frame, recommendations_of
from k8slab.analysis.runtime.reporter import Frames, Reporter, Section
from k8slab.application.pod_autoscaling.recommendation_log import ESTIMATES
from k8slab.application.pod_autoscaling.vertical_autoscaler import VerticalAutoscaler as VerticalAutoscalerLoop
from k8slab.application.pod_autoscaling.vertical_containers import WholePod
from k8slab.domain.cluster.resources import CPU
from k8slab.domain.notices import Notice
from k8slab.simulation.workloads.imported import ImportedWorkload
from k8slab.units import counted, format_amount, listed
lazy from k8slab.analysis.pod_autoscaling.plots import recommendations
lazy from k8slab.analysis.runtime.record import RunRecord

_PLOTS_SHOWN: Final = 3


class RecommendationReporter(Reporter):
    """Reports the targets and bounds of the vertical autoscalers, in any update mode."""

    def frames(self, run: RunRecord) -> Frames:
        controller = run.world.find_controller(VerticalAutoscalerLoop)
        return {} if controller is None else {FRAME: partial(recommendations_frame, run, controller)}

    def notices(self, run: RunRecord) -> list[Notice]:
        controller = run.world.find_controller(VerticalAutoscalerLoop)
        return [] if controller is None else _container_notices(run, controller)

    def sections(self, run: RunRecord) -> list[Section]:
        frame = recommendations_of(run)
        if frame is None or frame.empty:
            return []
        workloads = by_activity(frame)
        text = "The last target of each container, and the range in which the updater leaves a new pod alone."
        if len(workloads) > _PLOTS_SHOWN:
            text += (
                f" The plots show the {_PLOTS_SHOWN} of {len(workloads)} workloads whose targets changed most often."
            )
        shown = workloads[:_PLOTS_SHOWN]
        figures = {f"Recommendations for {name} over time": partial(recommendations, run, name) for name in shown}
        return [Section("Vertical autoscaling", text, table=_last_table(frame), figures=figures)]


def _last_table(frame: pd.DataFrame) -> pd.DataFrame:
    last = frame.drop_duplicates(["workload", "container"], keep="last").sort_values("workload", kind="stable")
    table = {"workload": last["workload"].tolist(), "container": [name or "whole pod" for name in last["container"]]}
    for resource, column in COLUMNS.items():
        target, lower, upper = (
            [format_amount(resource, amount) for amount in last[f"{kind}_{column}"].tolist()] for kind in ESTIMATES[:3]
        )
        label = "CPU" if resource == CPU else resource
        table[f"{label} target"] = target
        table[f"{label} range"] = [f"{low} to {high}" for low, high in zip(lower, upper, strict=True)]
    return pd.DataFrame(table)


def _container_notices(run: RunRecord, controller: VerticalAutoscalerLoop) -> list[Notice]:
    """Return notices about the containers of a dump that did not get their own recommendation."""
    declared = {part.name: part.declared for part in run.world.workload_parts if isinstance(part, ImportedWorkload)}
    added_up = []
    left_out = []
    recommended = set(controller.log.rows().workload.tolist())
    for number, (workload, sized) in enumerate(zip(controller.sized, controller.containers, strict=True)):
        if (pod := declared.get(workload.name)) is None or number not in recommended:
            continue
        if not isinstance(sized, WholePod):
            regular = [container.name for container in pod.containers if container.kind == "regular"]
            left_out += [f"{name} in {workload.name}" for name in regular if name not in sized.names]
        elif len(pod.running) > 1:
            added_up.append(workload.name)
    notices = []
    if added_up:
        message = (
            f"The vertical autoscaler sized the pods of {counted(len(added_up), 'workload')} as one container, "
            f"although they have several: {listed(added_up)}. To size each, give the usage by container."
        )
        notices.append(Notice("assumed-usage", message, len(added_up)))
    if left_out:
        message = (
            f"The vertical autoscaler kept the requests of {counted(len(left_out), 'container')} without usage: "
            f"{listed(left_out)}."
        )
        notices.append(Notice("assumed-usage", message, len(left_out)))
    return notices
