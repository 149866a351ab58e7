"""The words of methods paragraphs for the fields of the settings classes.

A phrase names fields in braces, and `{s}` is the plural ending for its first field. If a field holds another settings
object, the phrase is repeated for each phrase of that object. A field without a phrase is stated by its name, so a new
field or class needs no entry.
"""

from typing import Final, NamedTuple


class Wording(NamedTuple):
    """The words for one class. A subclass also has those of its bases.

    subject : what a sentence calls an object
    main    : the phrases that are stated even if their fields have the default values
    other   : the phrases that are stated if one of their fields does not
    omitted : the fields that do not affect a run
    """

    subject: str = ""
    main: tuple[str, ...] = ()
    other: tuple[str, ...] = ()
    omitted: tuple[str, ...] = ()


_STARTUP: Final = "a startup time of {startup}"
_MAX_UNAVAILABLE: Final = "a maximum of {max_unavailable} unavailable"
_REPLICAS: Final = "{replicas} replica{s}"
_BOUNDS: Final = "{min_replicas} to {max_replicas} replicas"
_REPAIR: Final = "a mean repair time of {repair} ({repair_shape})"
_POD_MTBF: Final = "a mean time between failures of {mtbf} per pod ({shape})"
_EPISODES: Final = (
    "a mean time between episodes of {mtbf} per node (exponential)",
    "a mean duration of {duration} (exponential)",
)

_WORKLOADS: Final = {
    "_Template": Wording(
        main=("requests of {requests} per pod",),
        other=("limits of {limits} per pod", _STARTUP, "a toleration of {tolerations}", "{load}", "{usage}"),
    ),
    "Deployment": Wording(main=(_REPLICAS,)),
    "StatefulSet": Wording(main=(_REPLICAS,)),
    "Job": Wording(main=("{completions} completion{s}", "a run time of {durations}"), other=("its start at {at}",)),
    "PodStream": Wording(
        "the pod stream {name}", ("{pods}", "{arrivals}", "a pod lifetime of {lifetimes}"), (_STARTUP, "{usage}")
    ),
    "Usage": Wording(
        other=("a CPU usage of {cpu} times the request", "a memory usage of {memory} times the request"),
    ),
    "Load": Wording(
        main=("a mean CPU demand of {cpu}",),
        other=("a sinusoidal variation of the demand (relative amplitude {swing}, period {period}, peak at {peak})",),
    ),
    "Poisson": Wording(main=("Poisson arrivals every {every} on average",)),
    "Diurnal": Wording(
        main=(
            "Poisson arrivals every {every} on average",
            "a sinusoidal arrival rate (relative amplitude {swing}, period {period}, peak at {peak})",
        )
    ),
    "Bursts": Wording(
        main=(
            "Poisson arrivals every {every} on average in quiet periods with a mean length of {quiet}",
            "arrivals every {burst_every} in bursts with a mean length of {burst}",
        )
    ),
    "Fixed": Wording(main=("{value}",)),
    "Uniform": Wording(main=("{low} to {high} (uniform)",)),
    "Exponential": Wording(main=("{mean} on average (exponential)",)),
    "Weibull": Wording(main=("{mean} on average ({shape})",)),
    "LogNormal": Wording(main=("{median} at the median (log-normal with sigma {sigma})",)),
    "WorkloadUpdate": Wording(
        "the update of {workload}", ("its start at {at}",), ("a maximum surge of {max_surge}", _MAX_UNAVAILABLE)
    ),
    "CallGraph": Wording(
        "the call graph",
        (
            "a table of calls with {calls}",
            "Poisson arrivals at a rate per second of {rate}",
            "a mean CPU time per call of {cpu_time}",
            "a response time goal of {goal}",
            "a timeout of {timeout}",
            "the balancer {balancer}",
        ),
        (
            "a maximum of {retries} for retries",
            "a maximum of {threads} for the calls that a replica computes at once",
            "log-normal CPU times with a sigma of {sigma}",
            "a maximum of {max_in_flight} for the calls that a replica holds",
            "a table of round trips between zones with {round_trips}",
        ),
    ),
    "DisruptionBudget": Wording(
        "the PodDisruptionBudget {name}",
        other=("a selector for {workload}", "a minimum of {min_available} available", _MAX_UNAVAILABLE),
    ),
}

_AUTOSCALERS: Final = {
    "HorizontalAutoscaler": Wording(
        "the HorizontalPodAutoscaler of {deployment}",
        (_BOUNDS, "{metrics}", "{flags}"),
        ("{scale_up} for scaling up", "{scale_down} for scaling down"),
        ("name",),
    ),
    "Metric": Wording(
        main=(
            "a target {resource} utilization of {utilization} %",
            "a target of {average} per pod for the {kind} metric {name}",
            "a target of {value} for the {kind} metric {name}",
            "a target {resource} usage of {average} per pod",
        )
    ),
    "AutoscalerFlags": Wording(
        main=(
            "a sync period of {period}",
            "a tolerance of {tolerance}",
            "a stabilization window of {downscale_stabilization} for scaling down",
        ),
    ),
    "ScalingBehavior": Wording(
        other=("a stabilization window of {window}", "the policies {policies} (selectPolicy {select})")
    ),
    "Policy": Wording(main=("{value} {type} per {period}",)),
    "ThresholdAutoscaler": Wording(
        "the threshold autoscaler of {deployment}",
        (_BOUNDS, "targets of {target_cpu} % CPU and {target_memory} % memory utilization"),
        omitted=("name",),
    ),
    "VerticalAutoscaler": Wording("the VerticalPodAutoscaler of {deployment}", omitted=("name",)),
    "ClusterAutoscaler": Wording(
        "the Cluster Autoscaler",
        (
            "the expander {expander}",
            "a scan interval of {scan_interval}",
            "a scale-down utilization threshold of {utilization_threshold}",
            "a scale-down unneeded time of {unneeded_time}",
        ),
        ("a scale-down delay of {delay_after_add} after a scale-up",),
    ),
    "Karpenter": Wording("Karpenter"),
    "NodePool": Wording(
        main=("the consolidation policy {consolidation_policy}", "a consolidation delay of {consolidate_after}")
    ),
    "NodeGroup": Wording("the node group {name}", ("{min_size} to {max_size} nodes", "{instance_type}")),
    "InstanceType": Wording(
        main=(
            "the instance type {name} ({resources} allocatable)",
            "a price of {price_per_hour} per node-hour",
            "a boot time of {boot}",
        ),
        omitted=("family",),
    ),
}

_HEALTH: Final = {
    "Health": Wording(
        "health monitoring",
        ("a heartbeat interval of {heartbeat}", "{detector}"),
        (
            "an eviction rate of {node_eviction_rate} nodes per second per zone",
            "a termination grace period of {pod_grace}",
            "{probes}",
            "{compare} (a detector for comparison)",
        ),
    ),
    "LeaseMonitor": Wording(main=("a node monitor grace period of {grace_ns}", "a check every {period_ns}")),
    "FixedTimeout": Wording(main=("a fixed timeout of {timeout_ns}",)),
    "PhiAccrual": Wording(main=("a phi accrual detector with a threshold of {threshold} over {window} heartbeats",)),
    "Probes": Wording(
        main=("a timeout of {timeout_seconds} for the probes",),
        other=tuple(f"{{{kind}}} for the {kind} probe" for kind in ("startup", "liveness", "readiness")),
    ),
    "Probe": Wording(
        main=("a period of {period_seconds} with a failure threshold of {failure_threshold}",), omitted=("kind",)
    ),
    "Drain": Wording(
        "the drain of node {node}", ("its start at {at}",), ("an uncordon {uncordon} after its start",), ("reason",)
    ),
    "Fault": Wording(omitted=("name",)),
    "NodeFailures": Wording(
        "independent node failures",
        ("a mean time between failures of {mtbf} per node ({shape})", _REPAIR),
    ),
    "GroupFailures": Wording(
        "the failures of all nodes with the same {label} label",
        ("a mean time between failures of {mtbf} per group ({shape})", _REPAIR),
    ),
    "CorrelatedFailures": Wording(
        "correlated node failures",
        (
            "a mean time between primary failures of {mtbf} per node (exponential)",
            "a probability of {probability} of spreading to each node with the same {label} label",
            "a mean lag of {lag} (exponential)",
            _REPAIR,
        ),
    ),
    "LostHeartbeats": Wording("heartbeat losses", ("a probability of {probability} per heartbeat",)),
    "LateHeartbeats": Wording("heartbeat delays", ("a length of {delay}",)),
    "FlappingHeartbeats": Wording(
        "flapping heartbeats",
        (*_EPISODES, "mean periods of {lost} without and {heard} with heartbeats (exponential)"),
    ),
    "SlowNodes": Wording("node slowdowns", (*_EPISODES, "a factor of {factor}")),
    "PodCrashes": Wording(
        "container crashes",
        (_POD_MTBF,),
    ),
    "PodHangs": Wording(
        "container hangs",
        (_POD_MTBF, "a fixed duration of {duration}"),
    ),
    "SpotInterruptions": Wording(
        "spot interruptions", ("a rate of {per_hour} per node-hour", "a warning time of {warning}")
    ),
    "SpotCapacity": Wording("the spot capacity", ("a recorded trace ({trace})", "a warning time of {warning}")),
    "Schedulers": Wording(
        "the control plane", ("{count} scheduler{s} with a shared queue", "a decision time of {decision_time}")
    ),
    "StartDelay": Wording(
        other=(
            "a delay of {delay} per fetch",
            "a retention time of {keep} for unused copies",
            "a capacity of {capacity} bytes per node",
            "an eviction order given by {evict}",
        ),
        omitted=("by",),
    ),
    "SizedItems": Wording(
        main=("a speed of {bytes_per_second} bytes per second", "sizes of {sizes}"), other=("initial copies {held}",)
    ),
    "ImagePulls": Wording("image pulls", ("serial pulls turned {serial}",)),
    "FileTransfers": Wording("file transfers"),
    "ColdStarts": Wording("cold starts", ("a length of {delay}", "a keep-alive time of {keep}")),
    "Store": Wording(
        "the replicated store",
        ("{members} member{s}", "an election timeout of {election_timeout}", "a heartbeat interval of {heartbeat}"),
        ("a disk sync time of {fsync}", "a network delay of {network}"),
    ),
}

# By the name of the class.
WORDINGS: Final = _WORKLOADS | _AUTOSCALERS | _HEALTH
# The clause that replaces each of these, if an object has both.
OVERRIDDEN_BY: Final = {"flags.downscale_stabilization": "scale_down.window"}
# What an event of `ListedFailures` is, by its effect.
EFFECTS: Final = {
    "down": "an outage of",
    "partition": "a network partition of",
    "not_ready": "a NotReady status of",
    "silent": "a loss of the heartbeats of",
    "late": "a delay of the heartbeats of",
    "slow": "a slowdown of",
    "taint": "a taint on",
    "delete": "the deletion of",
}
