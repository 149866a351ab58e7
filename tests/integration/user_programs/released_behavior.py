"""Programs that give their right answer with release 0.10.0. See run.py and prelude.py."""

# %% array_edited_after_a_stepped_run
# The result keeps its weights, or says that they have changed.
weights = np.zeros(4)


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = free_cpu_milli + weights


result = Simulation(CLUSTER, WEB, policy=mine).start("2m").finish()
weights[3] = 1e6
expect(nodes(result.counterfactual(seed=1).other), "abcd", or_warning="weights")


# %% queue_order_edited_after_a_stepped_run
# Two equal runs have equal explanations, although the order is edited in between.
pool, jobs = trace()
sign = 1
simulation = Simulation(pool, jobs, queue=QueuePolicy(lambda job: sign * job.estimate_s))
first, second = simulation.start("10m").finish(), simulation.start("10m").finish()
before = first.explain("v").text
sign = -1
expect((second.explain("v").text, starts(second.counterfactual(seed=1).other)), (before, "uzyxwv"))


# %% runs_from_a_factory
# Each run has its own closure, so nothing is in doubt.
def make(sign):
    @k8slab.score_plugin
    def mine(free_cpu_milli, score):
        score[:] = sign * free_cpu_milli

    return mine


runs = [Simulation(CLUSTER, WEB, policy=make(sign)).start("5m") for sign in (1, -1)]
for run in runs:
    run.actions.scale("web", 8)
expect([nodes(run.finish()) for run in runs], ["abcdabcd", "aaaaaaaa"])


# %% per_node_scores_started_in_a_loop
# Each run is meant to have the sign with which it began.
sign, runs = 0, []
mine = k8slab.node_score(lambda node, pod: sign * node.free_cpu_milli)
for sign in (1, -1):
    runs.append(Simulation(CLUSTER, sim.Deployment("web", {"cpu": 1}, replicas=0), policy=mine).start("5m"))
for run in runs:
    run.actions.scale("web", 8)
expect([nodes(run.finish()) for run in runs], ["abcdabcd", "aaaaaaaa"], or_warning="sign")


# %% helpers_chosen_in_a_loop
# Each run is meant to have the function with which it began.
@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = shape(free_cpu_milli)


runs = []
for shape in (np.positive, np.negative):
    runs.append(Simulation(CLUSTER, WEB, policy=mine).start("5m"))
for run in runs:
    run.actions.scale("web", 8)
expect([nodes(run.finish()) for run in runs], ["abcdabcd", "aaaaaaaa"], or_warning="shape")


# %% logs_made_in_a_loop
# Each run is meant to write its 6 decisions to its own log.
@k8slab.score_plugin
def mine(free_cpu_milli, score):
    log.append(1)
    score[:] = free_cpu_milli


runs, logs = [], []
for seed in range(2):
    log = []
    logs.append(log)
    runs.append(Simulation(CLUSTER, WEB, policy=mine, seed=seed).start("5m"))
for run in runs:
    run.actions.scale("web", 6)
    run.finish()
expect([len(log) for log in logs], [6, 6], or_warning="log")


# %% manual_actions_repeated_after_an_edit
# The counterfactual is a stepped run too, but has the result's sign.
sign = 1


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = sign * free_cpu_milli


run = Simulation(CLUSTER, WEB, policy=mine).start("5m").advance("1m")
run.actions.scale("web", 8)
result = run.finish()
sign = -1
expect(nodes(result.counterfactual(seed=1).other), "abcdabcd")
del sign
expect(nodes(result.simulation.run("5m")), "abcdabcd")


# %% counterfactual_leaves_an_agent_alone
# Only the run's own 4 decisions reach the agent.
class Agent:
    calls = 0


agent = Agent()


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    agent.calls += 1
    score[:] = free_cpu_milli


Simulation(CLUSTER, WEB, policy=mine).run("2m").counterfactual(seed=5, seeds=2, workers=1)
expect(agent.calls, 4)


# %% sweep_only_reads_a_config
# The function and the class read one object, and nobody changes it. The class counts its 6 calls in another.
@dataclasses.dataclass
class Config:
    n: int = 0


config, stats = Config(5), Config()


class Fixed:
    period, scaled_workloads = "1m", ["web"]

    def reconcile(self, cluster, actions):
        stats.n += 1
        actions.scale("web", config.n)


scaler = Fixed()


def trial(k, seed):
    return {"y": k * config.n + len(Simulation(CLUSTER, WEB, autoscalers=[scaler]).run("3m").frames.pods)}


expect((k8slab.sweep(trial, {"k": [1, 2]}, 1, workers=1).frame.y.tolist(), stats.n), ([10, 15], 6))


# %% fork_finished_before_its_run
# Both keep the weights after an edit, and all 4 + 4 + 2 decisions are in the log.
weights, log = np.zeros(4), ["header"]


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    log.append(1)
    score[:] = free_cpu_milli + weights


run = Simulation(CLUSTER, WEB, policy=mine).start("5m").advance("1m")
forked = run.fork().finish()
run.actions.scale("web", 6)
result = run.finish()
expect(len(log), 11)
weights = weights + 1e6 * np.eye(4)[3]
expect([nodes(one.counterfactual(seed=1).other) for one in (forked, result)], ["abcd", "abcdab"])


# %% counterfactual_edited_afterwards
# The other run of a counterfactual keeps its code too.
weights = np.zeros(4)


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = free_cpu_milli + weights


other = Simulation(CLUSTER, WEB, policy=mine).run("2m").counterfactual(seed=1).other
weights[3] = 1e6
expect(nodes(other.counterfactual(seed=2).other), "abcd")


# %% speed_edited_after_a_stepped_run
# Two equal runs have equal jobs and metrics, although the speed is edited before the second is read.
pool, jobs = trace()
factor = 2.0
simulation = Simulation(pool, jobs, speed=lambda job: factor)
first, second = simulation.start("10m").finish(), simulation.start("10m").finish()
before = first.frames.jobs.to_csv(), first.explain("v").text
factor = 0.5
expect((second.frames.jobs.to_csv(), second.explain("v").text), before)
