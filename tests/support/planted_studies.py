"""Small studies, each with the words that its first sentence and its first plot must have."""

import numpy as np
import pandas as pd

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from tests.support.outcome_cases import BOX, appends
from tests.support.simulation.incidents import DOWN, incident, nodes, web
from tests.support.simulation.jobs import job, trace

QUIET = {"workers": 1, "progress": False}
STUDIES = {}


def planted(sentence, plot):
    def register(study):
        STUDIES[study.__name__] = study, sentence, plot
        return study

    return register


def sweep(trial, seeds=2, **grid):
    return k8slab.sweep(trial, grid, seeds=seeds, **QUIET)


def run(workload, names="abc", **settings):
    return k8slab.Simulation(nodes(names), workload, start_ready=True, **settings).run(900, progress=False)


def pods(count, cpu=1):
    return k8slab.Workload.from_frame({"pod": ["p"], "count": count, "cpu": cpu, "memory": "1Gi"})


def surge(peak):
    return pd.Series([2.0, peak, 2.0], index=[0, 300, 600])


# -- Scheduling


@planted("nodes used.*best-fit", "nodes used by policy")
def packing_uses_fewer_nodes():
    return sweep(
        lambda policy, seed: k8slab.schedule(nodes("abcdef"), pods(8), policy), policy=["worst-fit", "best-fit"]
    )


@planted("pods placed is lower with cpu=3", "placed.* by cpu")
def large_pods_do_not_fit_under_any_policy():
    def trial(policy, cpu, seed):
        return k8slab.schedule(nodes(), pods(10, cpu), policy)

    return sweep(trial, policy=["first-fit", "best-fit"], cpu=[1, 3])


@planted("nodes in use is lower with best-fit: 2, against 6", "nodes in use")
def packing_frees_nodes_in_a_run():
    return run(web(replicas=8), "abcdef").counterfactual(policy="best-fit", **QUIET)


@planted("maximum.*wait", "maximum.*wait")
def newest_first_starves_jobs():
    times = np.random.default_rng(3).exponential(100, 40).cumsum().astype(int)
    jobs = trace(*(job(f"j{number}", submit=int(at), run=100, cores=4) for number, at in enumerate(times)))
    return k8slab.replay(jobs, nodes("a"), ["fcfs", k8slab.QueuePolicy(lambda job: job.wait_s, name="lifo")], **QUIET)


@planted("admission rejected", "replicas of web")
def quota_rejects_replicas():
    return incident([], web(replicas=6), namespaces=[sim.Namespace(quotas=[sim.Quota(hard={"pods": 4})])])


# -- Autoscaling


@planted("overloaded", "replicas of web")
def replica_limit_overloads_one_of_two_services():
    quiet = sim.Deployment("api", {"cpu": 1}, replicas=2, load=sim.Load(1))
    return run([quiet, web(load=surge(9))], autoscalers=[sim.HorizontalAutoscaler("web", 2, 5)])


@planted("CPU requested is higher with ample", "CPU requested")
def low_target_doubles_the_replicas_among_idle_nodes():
    simulation = k8slab.Simulation(k8slab.Cluster.synthetic(100), web(startup=0, load=sim.Load(2)))
    variants = {name: sim.HorizontalAutoscaler("web", 1, 20, target=to) for name, to in (("lean", 70), ("ample", 35))}
    return k8slab.backtest(simulation, variants, until=600, seeds=2, **QUIET)


@planted("above requests is higher with peak=8", "above requests.* by (startup|peak)")
def slow_start_matters_only_in_a_surge():
    def trial(startup, peak, seed):
        return run(
            web(startup=startup, load=surge(peak)), autoscalers=[sim.HorizontalAutoscaler("web", 3, 12)], seed=seed
        )

    return sweep(trial, startup=[5, 200], peak=[2.0, 8.0])


@planted("never scheduled", "never scheduled")
def small_node_group_leaves_pods_pending():
    groups = {size: [sim.NodeGroup(name="pool", instance_type=BOX, initial=1, max_size=size)] for size in (2, 6)}
    variants = {f"up to {size}": sim.ClusterAutoscaler(groups=group) for size, group in groups.items()}
    return k8slab.backtest(
        k8slab.Simulation(sim.cluster_of(groups[2]), web(3, 5)), variants, until=900, seeds=2, **QUIET
    )


@planted("response time", "response times")
def surge_misses_the_latency_goal():
    service = web(load=surge(2.9), limits={"cpu": 1})
    return run(service, reporters=[ResponseTime("web", cpu_time="10ms", goal="100ms")])


# -- Self-healing


@planted("crash", "crash|container failures")
def containers_crash_often():
    return run(web(replicas=6), faults=[sim.PodCrashes(mtbf=300)])


@planted("hung", "time to recover")
def containers_hang_without_a_probe():
    return run(web(replicas=6), faults=[sim.PodHangs(mtbf=900)])


@planted("recover is higher with toleration=400", "recover.* by toleration")
def toleration_matters_more_than_startup():
    def trial(startup, toleration, seed):
        tolerations = [f"node.kubernetes.io/unreachable:NoExecute@{toleration}"]
        return incident([DOWN], web(startup=startup, tolerations=tolerations), seed=seed)

    return sweep(trial, startup=[5, 40], toleration=[20, 400])


@planted("detection delay.*false alarms", "false alarms against")
def low_phi_threshold_trades_false_alarms_for_speed():
    def trial(detector, seed):
        faults = [sim.LostHeartbeats(probability=0.05)]
        return incident([DOWN], faults=faults, health=sim.Health(detector=detector), seed=seed)

    return sweep(trial, detector={"lease": sim.LeaseMonitor(), "phi": sim.PhiAccrual(threshold=2)})


@planted("replica-seconds lost", "replica-seconds lost")
def frequent_failures_lose_more_service():
    def trial(mtbf, seed):
        return run(web(replicas=6), "abcdef", faults=[sim.NodeFailures(mtbf=mtbf, repair=90)], seed=seed)

    return sweep(trial, 3, mtbf=["2h", "10m"])


@planted("rollout got stuck", "stuck rollout")
def new_version_never_starts():
    return run(web(replicas=8), updates=[sim.WorkloadUpdate("web", at=60, startup="1d")])


# -- Raft


@planted("without a leader is higher with timeout=600ms", "without a leader.* by timeout")
def election_timeout_sets_the_failover_time():
    def trial(members, timeout, seed):
        return raft.RaftLab(members, seed=seed, election_timeout=timeout).run(raft.Crash("2s", raft.LEADER), until="4s")

    return sweep(trial, 7, members=[3, 5], timeout=["150ms", "600ms"])


@planted("write latency", "write latency.* by delay_ms")
def slow_network_delays_writes():
    def trial(delay_ms, seed):
        network = raft.NetworkModel(delay_ns=(delay_ms * raft.MS, 2 * delay_ms * raft.MS))
        return raft.RaftLab(3, seed=seed, network=network).run(*appends(5), until="1s")

    return sweep(trial, 6, delay_ms=[1, 10])


@planted("messages", "messages by heartbeat")
def frequent_heartbeats_cost_messages():
    return sweep(
        lambda heartbeat, seed: raft.RaftLab(3, seed=seed, heartbeat=heartbeat).run(), heartbeat=["20ms", "60ms"]
    )


@planted("violated linearizability", "violations")
def duplicates_break_linearizability_without_sessions():
    def trial(sessions, duplicate, seed):
        lab = raft.RaftLab(3, seed=seed, network=raft.NetworkModel(duplicate=duplicate), sessions=sessions)
        return lab.run(*appends(10), until="1s")

    return sweep(trial, sessions=[True, False], duplicate=[0.0, 0.5])


@planted("store was unavailable", "store|commit")
def lost_quorum_stops_the_store():
    return incident([], store=sim.Store(losses=[{"at": 200, "duration": 240, "members": 2}]))
