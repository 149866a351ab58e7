"""Columns of the frames of Raft experiments."""

from typing import Final

from k8slab.analysis.frames.column import Column

CONSENSUS: Final[dict[str, tuple[Column, ...]]] = {
    # LabRun: the results of one fault schedule.
    "raft.events": (
        Column("at_ns", "int64", "ns", "simulated time"),
        Column("event", "string", "", "action (a fault or a membership change), role, request or answer"),
        Column("member", "string", "", "member concerned; empty if not applicable"),
        Column("term", "int64", "", "term of a role event; 0 for other events"),
        Column("detail", "string", "", "the action, the new role, or the client and its request"),
    ),
    "raft.roles": (
        Column("at_ns", "int64", "ns", "time when the member entered this role and term"),
        Column("member", "string", "", "member name"),
        Column("role", "string", "", "follower, pre_candidate, candidate, leader or down"),
        Column("term", "int64", "", "Raft term"),
    ),
    "raft.elections": (
        Column("term", "int64", "", "term of the election"),
        Column("leader", "string", "", "elected member"),
        Column("stood_ns", "int64", "ns", "time when the member became a candidate, in this term or an earlier one"),
        Column("elected_ns", "int64", "ns", "time when the member was elected"),
        Column(
            "without_leader_ns",
            "int64",
            "ns",
            "duration of the preceding interval without a usable leader; 0 if another leader was still usable",
        ),
    ),
    "raft.messages": (
        Column("sent_ns", "int64", "ns", "send time"),
        Column("arrived_ns", "int64", "ns", "delivery time; -1 if the message was lost"),
        Column("source", "string", "", "sender"),
        Column("target", "string", "", "recipient"),
        Column("kind", "string", "", "message type, such as append, vote, heartbeat or a response"),
        Column("term", "int64", "", "the sender's term"),
    ),
    "raft.commits": (
        Column("at_ns", "int64", "ns", "when the member applied the entry"),
        Column("member", "string", "", "member name"),
        Column("index", "int64", "", "log index of the entry"),
        Column("term", "int64", "", "the entry's term"),
    ),
    "raft.operations": (
        Column("client", "int64", "", "client ID"),
        Column("kind", "string", "", "put, append or get"),
        Column("key", "string", "", "key in the key-value store"),
        Column("argument", "any", "", "value that was put or appended"),
        Column("answer", "any", "", "values of the key after the operation; missing if there was no response"),
        Column("invoked_ns", "int64", "ns", "time of the first attempt"),
        Column("returned_ns", "int64", "ns", "response time; -1 if there was no response"),
    ),
    "raft.leadership": (
        Column("from_ns", "int64", "ns", "start of an interval with a constant set of leaders"),
        Column("until_ns", "int64", "ns", "end of the interval"),
        Column("leader", "string", "", "leaders, joined by commas; missing if there was no leader"),
        Column("leaders", "int64", "count", "number of leaders, each in a different term"),
    ),
    "raft.outages": (
        Column("from_ns", "int64", "ns", "start of an interval in which no leader had a majority"),
        Column("until_ns", "int64", "ns", "end of the interval, or of the run"),
    ),
    "raft.commit_latency": (
        Column("client", "int64", "", "client ID"),
        Column("kind", "string", "", "put or append"),
        Column("key", "string", "", "key in the key-value store"),
        Column("invoked_ns", "int64", "ns", "time of the first attempt"),
        Column("latency_ns", "int64", "ns", "time from `due_ns` to the response"),
        Column("due_ns", "int64", "ns", "time of the request, which may then wait in the client's queue"),
    ),
    # Elections.to_frame(): one row per trial.
    "raft.trials": (
        Column("trial", "int64", "", "trial number, which together with the seed reproduces the trial"),
        Column(
            "time",
            "float64",
            "the setup's unit, ms",
            "completion time; infinite if the trial did not finish within the horizon",
        ),
        Column("term", "int64", "", "term of the last leader; 0 if there was none"),
        Column("served_share", "float64", "share", "fraction of the time in which a leader had a majority in its term"),
        Column("candidacies", "int64", "count", "terms started"),
        Column("leaders", "int64", "count", "elections won"),
    ),
    # Replication.to_frame(): one row per write.
    "raft.writes": (
        Column("write", "int64", "", "write number, in response order"),
        Column("latency_ms", "float64", "ms", "time from the client's request to the response"),
        Column("answered_ms", "float64", "ms", "response time, measured from the leader's election"),
    ),
    # Ablation.frame: one row per condition, level, option set and metric.
    "raft.ablation": (
        Column("condition", "string", "", "loss, deaf member, cut link or clock drift"),
        Column("level_percent", "float64", "percent", "severity of the condition"),
        Column("switches", "string", "", "enabled Raft options: neither, pre-vote, check-quorum or both"),
        Column("metric", "string", "", "unserved_percent, leaders_per_minute or candidacies_per_minute"),
        Column("mean", "float64", "as the metric", "mean over the trials"),
        Column("low", "float64", "as the metric", "lower bound of the 95 % bootstrap confidence interval of the mean"),
        Column("high", "float64", "as the metric", "upper bound of the interval"),
        Column("trials", "int64", "count", "number of independent trials"),
    ),
}
