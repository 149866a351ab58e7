"""Real orchestrator processes for the fault tests of durable storage.

    python -m tests.support.orchestrator.durable_processes COMMAND ARGUMENT...

The commands that need many processes fork them from this one, which has already loaded everything.
"""

import json
import os
import random
import signal
import sys
import time
import traceback
from contextlib import suppress

import sqlalchemy as sa

from k8slab import KubernetesOrchestrator
from k8slab.application import PodScheduler
from k8slab.domain.raft.errors import NotLeader
from k8slab.infrastructure import RedisConsensus, SqlStorage
from tests.support.orchestrator.durable import Lab, calls, pod, view

KILLS = 50


def fork(run, *arguments):
    """Run a function in a child process, which gets a `report` function. Return its ID and its reports, as a file."""
    reader, writer = os.pipe()
    child = os.fork()
    if child:
        os.close(writer)
        return child, os.fdopen(reader)
    try:
        run(lambda value: os.write(writer, f"{json.dumps(value)}\n".encode()), *arguments)
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def finish(child, reports):
    with reports:
        values = [json.loads(line) for line in reports]
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), values


def _call_until_killed(report, url, lab, script, statement, after, word=""):
    """Make calls, and die before or after the given number of SQL statements, which include BEGIN and COMMIT.

    Only statements with this word count.
    """
    orchestrator = lab.open(SqlStorage(url))
    remaining = iter(range(statement, -1, -1))

    @sa.event.listens_for(sa.Engine, "after_cursor_execute" if after else "before_cursor_execute")
    def count(connection, cursor, text, *arguments):
        if word in text and next(remaining) == 0:
            os.kill(os.getpid(), signal.SIGKILL)

    for call in script:
        orchestrator.scheduler.preemption.take_over()
        lab.apply(orchestrator, call)
        report("acknowledged")


def kill_at_seeded_points(url):
    """After each kill, the database must hold the acknowledged calls, and all or nothing of the one in progress."""
    rng, script, lab = random.Random(0), calls(11, 1000, kubernetes_healing=True), Lab()
    reference, done, outcomes = lab.open(), 0, {"kept": 0, "dropped": 0}
    ahead_lab = Lab()
    ahead = ahead_lab.open()  # one call ahead of the reference
    ahead_lab.apply(ahead, script[0])

    def advance():
        nonlocal done
        for orchestrator, its_lab, call in ((reference, lab, script[done]), (ahead, ahead_lab, script[done + 1])):
            orchestrator.scheduler.preemption.take_over()
            its_lab.apply(orchestrator, call)
        done += 1

    storage = SqlStorage(url)
    for kill in range(KILLS):
        # Few random points lie between a commit and its acknowledgment, so every fifth kill aims there.
        point = (rng.randrange(16), rng.random() < 0.6) if kill % 5 else (rng.randrange(3), True, "COMMIT")
        status, reports = finish(*fork(_call_until_killed, url, lab, script[done:], *point))
        assert status == -signal.SIGKILL, status
        for _ in reports:
            advance()
        with lab.open(storage) as restarted:  # closed again, because a child must not inherit a connection
            found = view(restarted)
        if found == view(reference):
            outcomes["dropped"] += 1
        else:
            assert found == view(ahead), f"call {done} is half applied, or an earlier one is lost"
            outcomes["kept"] += 1
            advance()
    print(json.dumps({**outcomes, "calls": done}))


def _schedule_all(report, url, use_repositories, start, names):
    os.read(start, 1)
    storage = SqlStorage(url, timeout_s=120)
    orchestrator = KubernetesOrchestrator(storage=storage, background=False)
    scheduler = PodScheduler(storage.pods, storage.nodes) if use_repositories else orchestrator
    for name in names:
        candidate = pod(name, 0.75)
        if scheduler.schedule_pod(candidate):
            report([name, candidate.node_id])


def race(url):
    """Let four processes create the tables at once, and then schedule the same 80 pods, of which 60 fit."""
    start, go = os.pipe()
    orders = [random.Random(seed).sample([f"p-{number}" for number in range(80)], 80) for seed in range(4)]
    children = [fork(_schedule_all, url, index % 2, start, order) for index, order in enumerate(orders)]
    os.write(go, b"." * len(children))
    results = [finish(*child) for child in children]
    assert [status for status, _ in results] == [0] * len(children)
    print(json.dumps([binding for _, bindings in results for binding in bindings]))


def lead_and_pause(url, redis_url, lease_s):
    """Become the leader, and stop this process just before a write reaches the database. Report what happens next."""
    consensus = RedisConsensus(redis_url, lease_s=float(lease_s))
    with KubernetesOrchestrator("old", storage=SqlStorage(url), consensus=consensus, background=False) as orchestrator:
        while not _accepts(lambda: orchestrator.schedule_pod(pod("before"))):
            time.sleep(0.05)
        paused = []

        @sa.event.listens_for(sa.Engine, "before_cursor_execute")
        def pause(connection, cursor, statement, *arguments):
            if "INSERT INTO k8slab_objects" in statement and not paused:
                paused.append(True)
                os.kill(os.getpid(), signal.SIGSTOP)

        while True:
            try:
                orchestrator.schedule_pod(pod("stale"))
                outcome = "accepted"
            except NotLeader as error:
                outcome = str(error)
            if paused:
                break
            time.sleep(0.05)
        print(json.dumps([outcome, orchestrator.append_log_entry({"by": "old"}), orchestrator.get_pod_status("stale")]))


def _accepts(write):
    with suppress(NotLeader):
        return write()
    return False


if __name__ == "__main__":
    import alembic.command  # noqa: F401  loaded once, instead of in each child

    {"kill": kill_at_seeded_points, "race": race, "pause": lead_and_pause}[sys.argv[1]](*sys.argv[2:])
