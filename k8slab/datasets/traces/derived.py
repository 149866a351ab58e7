"""The fields of published traces that no single column holds, and the rows that each trace has to drop.

Each public function is the `derive` of an entry in `FORMATS`. It returns one value for each row of the table, also for
the dropped rows. `table.rows` records what happens to the rows: `drop` leaves rows out, `impute` marks assumed values,
`note` only reports rows, and `reject` raises an error. In their messages, "{}" stands for the number of jobs.
"""

from contextlib import suppress
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.column import Numbers
from k8slab.datasets.tables.times import read_durations
from k8slab.datasets.traces.peak import Runs
from k8slab.datasets.traces.table import TraceTable
from k8slab.domain.arrays import Ints
from k8slab.errors import InputError

type Derived = dict[str, Any]

_SPOT_PRIORITIES: Final = {"hp": 1, "spot": 0}
# Azure gives the largest VMs only as "more than 24 cores" and "more than 64 GiB". These are the sizes that the
# publisher's analysis uses for them.
_AZURE_BUCKETS: Final = {">24": 30.0, ">64": 70.0}
_WTA_CORES: Final = ("core", "cores", "cpu", "thread", "processor")
# The event types of the task events that `task_events` reads.
_SUBMIT: Final = 0
_SCHEDULE: Final = 1
_TASK_ENDS: Final = (2, 3, 4, 5, 6)  # evict, fail, finish, kill and lost
_LAST_EVENT: Final = 8
_AFTER_TRACE_US: Final = 9e18  # the trace writes 2^63 - 1


def dlrm_instances(table: TraceTable) -> Derived:
    """Return the times of instances that may outlast the trace at either end, and their limit per node."""
    rows = table.rows
    created, scheduled, deleted = table.seconds("creation_time", "scheduled_time", "deletion_time")
    table.column("deletion_time").reject(deleted < created, "no earlier than creation_time")
    submit = np.nan_to_num(created)
    start = np.where(np.isnan(scheduled), submit, scheduled)
    rows.impute(np.isnan(created), "assumed a submit time of 0 for {} created before the trace")
    rows.impute(np.isnan(deleted), "assumed no end for {} deleted after the trace")
    rows.impute(deleted < start, "assumed a run time of 0 for {} deleted before being scheduled")
    density = table.column("max_instance_per_node").numbers()
    return {
        "submit": submit,
        "start": start,
        "duration": np.where(np.isnan(deleted), np.inf, np.maximum(deleted - start, 0)),
        "max_per_node": np.where(density >= 1, np.floor(density), np.nan),
    }


def wta_tasks(table: TraceTable) -> Derived:
    """Return the run times and the starts, which are in milliseconds. -1 is unknown."""
    runtime_ms = table.column("runtime").numbers()
    amount = table.column("resource_amount_requested").numbers()
    if table.find("resource_type"):
        is_core = table.strings("resource_type").str.lower().isin(_WTA_CORES).to_numpy()
        table.rows.impute(~is_core & (amount > 0), "read the request of {} as cores, although resource_type differs")
    table.empty_cells("resource_amount_requested", amount <= 0)
    fields = {"duration": np.where(runtime_ms == -1, np.nan, runtime_ms / 1000)}
    if table.find("wait_time"):
        with suppress(InputError):  # Only the default size of a pool needs the starts.
            submit_ms, wait_ms = (table.column(heading, keep=True).numbers() for heading in ("ts_submit", "wait_time"))
            fields["start"] = np.where(wait_ms >= 0, submit_ms + wait_ms, np.nan) / 1000
    return fields


def spot_priorities(table: TraceTable) -> Derived:
    """Return priority 1 for HP jobs and 0 for Spot jobs."""
    priority = table.strings("job_type").str.lower().map(_SPOT_PRIORITIES).to_numpy(dtype=np.float64, na_value=np.nan)
    table.column("job_type").reject(np.isnan(priority), "HP or Spot")
    return {"priority": priority}


def chronus_deadlines(table: TraceTable) -> Derived:
    """Return the seconds from submission to the first deadline, in a list such as "159-189".

    Best-effort jobs have no deadline.
    """
    flags = table.column("best_effort")
    # Column 0 has the first deadline, and column 2 has the further deadlines.
    lists = table.strings("expect_time_list").str.partition("-")
    flags.reject(~np.isin(flags.numbers(), (0, 1)), "0 or 1")
    has_deadline = flags.numbers() == 0
    first = table.as_cells(lists[0].replace("", "-"), "expect_time_list")
    table.rows.note(has_deadline & (lists[2] > "").to_numpy(), "only the first of the deadlines of {} counts")
    return {"due_in": np.where(has_deadline, first.numbers(), np.nan)}


def evalys_jobs(table: TraceTable) -> Derived:
    """Return the run times and the limits, for which -1 is none. A job that Batsim rejected has no run time."""
    duration = table.column("execution_time").numbers()
    if table.find("final_state"):
        is_rejected = table.strings("final_state", keep=True).isin(["REJECTED"]).to_numpy()
        table.rows.drop(is_rejected, "that the scheduler rejected")
    fields = {"duration": np.where(duration == -1, np.nan, duration)}
    if table.find("requested_time"):
        fields["estimate"] = table.column("requested_time").numbers()
    return fields


def shockwave_jobs(table: TraceTable) -> Derived:
    """Report the jobs that change their batch size while they run."""
    is_dynamic = (table.strings("mode", keep=True) != "static").to_numpy(dtype=np.bool_, na_value=False)
    table.rows.note(is_dynamic, "the changes of batch size in {} are not modeled, so they run for the stated duration")
    return {}


def pai_tasks(table: TraceTable) -> Derived:
    """Group the tasks of each job, which runs from the first start to the last end among them."""
    rows = table.rows
    start, end = table.seconds("start_time", "end_time")
    # Here and below, a negated comparison also matches missing values, which are NaN.
    rows.drop(~(start > 0) | np.isnan(table.column("plan_cpu").numbers()), "that never started", "task")
    is_running = np.isnan(end) & (table.strings("status", keep=True) == "Running").to_numpy(dtype=np.bool_)
    rows.drop(~(end >= start) & ~is_running, "that stopped without a valid end time", "task")
    rows.drop(~(table.column("inst_num").numbers() > 0), "without instances", "task")
    rows.impute(is_running, "assumed no end for {} still running when the trace ended", "task")
    rows.note(rows.kept, "the task table has no submit times, so each job arrives at its first start", "assumed-times")

    tasks = pd.DataFrame({"row": np.arange(len(rows)), "start": start, "end": np.where(is_running, np.inf, end)})
    kept_tasks = tasks.where(pd.Series(rows.kept), axis=0)  # Dropped tasks become NaN, which min and max ignore.
    job_of_task, _ = table.column("job_name").distinct
    jobs = kept_tasks.groupby(job_of_task)
    # Each task gets the times of its job, and the row of the job's first task.
    first = jobs[["row", "start"]].transform("min")
    return {
        "submit": first["start"].to_numpy(),
        "start": first["start"].to_numpy(),
        "duration": (jobs["end"].transform("max") - first["start"]).to_numpy(),
        "first_task": first["row"].fillna(0).to_numpy(dtype=np.int64),
    }


def batch_tasks(table: TraceTable) -> Derived:
    """Give each task its name and its times. A name such as "R3_1_2" lists its dependencies."""
    rows = table.rows
    start, end = table.seconds("start_time", "end_time")
    # The negated comparisons also match missing values, which are NaN.
    rows.drop(~(start > 0), "that did not start within the trace", "task")
    rows.drop(~(end >= start), "that did not end within the trace", "task")
    rows.drop(np.isnan(table.column("plan_cpu").numbers()), "without a CPU request", "task")

    names = table.strings("task_name", keep=True)
    groups = table.strings("job_name", keep=True)
    job = groups + "/" + names
    parents = _batch_parents(names, groups, job)
    times = {"submit": start, "start": start, "duration": end - start}
    return {"job": job, **times, "depends_on": parents}


def _batch_parents(names: Any, groups: Any, jobs: Any) -> Any:
    """Return for each task the jobs that it depends on, joined by ";", or None.

    The arguments are Series with the name of each task, its group, and its name as a job. The task "R3_1_2" has the
    number 3 in its group, and depends on the tasks 1 and 2. A parent that the table lacks is named "GROUP/NUMBER".
    """
    parts = names.str.extract(r"^[A-Za-z]+(?P<number>[0-9]+)(?P<parents>(?:_[0-9]+)*)").dropna()
    rows = parts.index  # The tasks whose names have this form.
    group_and_number = zip(groups[rows], parts["number"], strict=True)
    job_named = dict(zip(group_and_number, jobs[rows], strict=True))

    parents = np.full(len(names), None)
    for row, group, listed in zip(rows, groups[rows], parts["parents"], strict=True):
        numbers = listed.split("_")[1:]  # "_1_2" gives "1" and "2".
        parents[row] = ";".join(job_named.get((group, number), f"{group}/{number}") for number in numbers) or None
    return parents


def azure_vms(table: TraceTable) -> Derived:
    """Return the lifetimes and sizes of VMs. The trace of 2019 gives sizes as buckets, of which the last is open."""
    created, deleted = table.seconds("vmcreated", "vmdeleted")
    table.column("vmdeleted").reject(deleted < created, "no earlier than vmcreated")
    sizes = {}
    is_open = np.zeros(len(created), dtype=np.bool_)
    for resource, heading, unit in ("cpu", "vmcorecount", 1), ("memory", "vmmemory", 2**30):
        cells = table.column(table.find(heading, f"{heading}bucket") or heading)
        sizes[resource] = cells.numbers(lambda text: _AZURE_BUCKETS.get(text) or float(text)) * unit
        is_open |= cells.values.isin(_AZURE_BUCKETS).to_numpy()
    table.rows.impute(is_open, 'assumed 30 cores for ">24" and 70 GiB for ">64" in {}')
    return {"submit": created, "start": created, "duration": deleted - created, **sizes}


def invocations(table: TraceTable) -> Derived:
    """Return the start of each invocation, of which the trace gives the end."""
    durations = read_durations(table.column("duration"), "s")
    table.rows.drop(np.isnan(durations), "without a run time")
    start = (table.seconds("end_timestamp")[0] - durations).round(6)
    return {"submit": start, "start": start}


def vm_events(table: TraceTable) -> Derived:
    """Pair each creation, type 0, with the next deletion of its VM, type 1."""
    rows = table.rows
    kinds = table.column("type")
    (times,) = table.seconds("time")
    kind = kinds.numbers()
    kinds.reject(~np.isin(kind, (0, 1)), "0 for a creation or 1 for a deletion")
    table.column("time").reject(np.isnan(times), "seconds")

    vm, _ = table.column("vmid").distinct
    next_row = _next_events(vm, times, rows.kept)
    has_next = next_row >= 0
    is_creation = kind == 0
    is_deletion = kind == 1
    # A pair is a creation and the deletion that is the next event of its VM.
    starts_pair = is_creation & has_next & is_deletion[next_row]
    ends_pair = np.zeros(len(rows), dtype=np.bool_)
    ends_pair[next_row[starts_pair]] = True
    rows.drop(is_deletion & ~ends_pair, "without an earlier creation", "deletion")
    rows.drop(is_creation & has_next & ~starts_pair, "repeated before a deletion", "creation")
    # Each VM is represented by the row of its creation.
    rows.kept &= is_creation
    rows.impute(~starts_pair, "assumed no end for {} deleted after the trace")
    return {"submit": times, "start": times, "duration": np.where(starts_pair, times[next_row] - times, np.inf)}


def task_events(table: TraceTable) -> Derived:
    """Make each task a job that arrives at its first SUBMIT or SCHEDULE, and runs for the sum of its attempts."""
    rows = table.rows
    kinds = table.column("event_type")
    clock = table.column("time")
    kind = kinds.numbers()
    microseconds = clock.numbers()
    kinds.reject(~np.isin(kind, range(_LAST_EVENT + 1)), f"an event type from 0 to {_LAST_EVENT}")
    clock.reject(np.isnan(microseconds), "microseconds")
    rows.check_start("time", microseconds)
    times = np.where(microseconds < _AFTER_TRACE_US, microseconds / 1e6, np.inf)
    names = table.strings("job_id", keep=True) + "/" + table.strings("task_index", keep=True)
    table.as_cells(names, "job_id or task_index").reject(names.isna().to_numpy(), "a number")

    # Each row is an event, and `task` has the number of its task.
    task, _ = names.factorize()
    is_start = (kind == _SCHEDULE) & np.isfinite(times) & rows.kept
    is_end = np.isin(kind, _TASK_ENDS) & rows.kept
    attempts = _attempt_seconds(task, times, is_start, is_end)

    # Any other event before these belongs to a run that began before the file.
    is_arrival = np.isin(kind, (_SUBMIT, _SCHEDULE)) & rows.kept
    events = pd.DataFrame({"time": np.where(is_arrival, times, np.inf), "attempt": attempts, "is_start": is_start})
    tasks = events.groupby(task)
    starts = tasks["is_start"].transform("sum").to_numpy()  # For each row, how often its task started.
    # A task without a start is reported once, by its first row.
    is_first_event = (tasks.cumcount() == 0).to_numpy()
    rows.drop((starts == 0) & is_first_event, "not scheduled within the file", "task")
    # Each task is represented by the row of its first start.
    starts_so_far = tasks["is_start"].cumsum().to_numpy()
    rows.kept &= is_start & (starts_so_far == 1)
    first_start = np.zeros(task.max() + 1, dtype=np.int64)
    first_start[task[rows.kept]] = np.flatnonzero(rows.kept)
    rows.runs = Runs(first_start[task[is_start]], times[is_start], attempts[is_start])
    rows.drop(np.isnan(table.column("cpu_request").numbers()), "without requests", "task")
    submit = tasks["time"].transform("min").to_numpy()
    task_bin = task + 1  # A dropped row without a name has the task -1, and bins cannot be negative.
    seconds_by_bin = np.bincount(task_bin, weights=attempts)
    duration = seconds_by_bin[task_bin].round(6)
    rows.impute(submit == 0, "assumed a submit time of 0 for {} submitted before the trace", "task")
    rows.impute(np.isinf(duration), "assumed no end for {} still running when the file ended", "task")
    rows.impute(starts > 1, "added up the attempts of {} that ran more than once", "task")
    scale = "1 stands for 64 cores and 256 GiB, unless you set another size, as in --unit cpu=32 --unit memory=128Gi"
    rows.note(rows.kept, f"requests are fractions of the largest machine. {scale}", "assumed-units")
    return {"job": names, "submit": submit, "duration": duration}


def _attempt_seconds(task: Any, times: Numbers, is_start: Any, is_end: Any) -> Numbers:
    """Return for each start the time until the next start or end of its task, or infinity. Other events get 0."""
    next_row = _next_events(task, times, is_start | is_end)
    end_times = np.where(next_row >= 0, times[next_row], np.inf)
    start_times = np.where(is_start, times, 0)  # Another event may be at infinity, which must not be subtracted.
    return np.where(is_start, end_times - start_times, 0)


def _next_events(keys: Any, times: Numbers, selected: Any) -> Ints:
    """Return the row of the next selected event with the same key, or -1. Ties in time keep the file's order."""
    rows = np.flatnonzero(selected)
    # After sorting by key and then by time, the next event of a row is its neighbor, if that has the same key.
    rows = rows[np.lexsort((times[rows], keys[rows]))]
    following = np.full(len(keys), -1)
    earlier = rows[:-1]
    later = rows[1:]
    following[earlier] = np.where(keys[later] == keys[earlier], later, -1)
    return following
