"""Compare `CallGraph` with three HTTP services that burn CPU: `python -m benchmarks.real_services`.

`web` calls `api`, which calls `db` twice. Each service is a process on loopback with one thread for each call. `api` is
the bottleneck, and has one core. The others share a second core with the client. The script needs Linux, two idle
cores, and about 12 minutes.

The model gets its CPU times from the moderate load only. It then predicts that load, a high load and a short overload.
"""

import asyncio
import hashlib
import json
import math
import multiprocessing
import os
import random
import resource
import statistics
import time
from contextlib import ExitStack
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise
from typing import NamedTuple

import numpy as np
import pandas as pd

import k8slab
from k8slab import simulation as sim

HOST = "127.0.0.1"
# By service: the intended CPU time, the core, the service that it calls, and how often. Callees come first.
SERVICES = {"db": (0.001, 0, None, 0), "api": (0.015, 1, "db", 2), "web": (0.002, 0, "api", 1)}
SIGMA = 0.5
MODEL_SEEDS = 20
# A system has recovered from an overload once it holds no more requests than this.
RECOVERED_IN_FLIGHT = 10


class Load(NamedTuple):
    """`steps` has the length in seconds and the utilization of `api` in each step. It is run `repeats` times."""

    name: str
    steps: list[tuple[float, float]]
    repeats: int = 1

    def rates(self, api_cpu_s):
        """Return the requests per second, by the time from which they hold. The last is 0."""
        starts_s = np.cumsum([0, *(length_s for length_s, _ in self.steps)])
        return pd.Series([*(utilization / api_cpu_s for _, utilization in self.steps), 0], index=starts_s)


MODERATE = Load("moderate", [(120, 0.5)])
HIGH = Load("high", [(360, 0.8)])
OVERLOAD = Load("overload", [(10, 0.5), (15, 1.3), (25, 0.5)], repeats=4)


def burn(rounds):
    """Do a fixed amount of work. The hash function releases the GIL, so the threads of a process share its core."""
    hashlib.pbkdf2_hmac("sha256", b"password", b"salt", max(round(rounds), 1))


def rounds_per_second():
    start_s = time.process_time()
    burn(2_000_000)
    return 2_000_000 / (time.process_time() - start_s)


def get(port, path="/"):
    connection = HTTPConnection(HOST, port)
    connection.request("GET", path)
    body = connection.getresponse().read()
    connection.close()
    return body


def serve(server, core, mean_rounds, callee_port, call_count):
    """Run one service. The path /cpu returns the CPU time of the process, and that of each call so far."""
    os.sched_setaffinity(0, {core})
    rng = random.Random(server.server_port)
    calls_s = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            body = b""
            if self.path == "/cpu":
                body = json.dumps([time.process_time(), calls_s]).encode()
            else:
                burn(mean_rounds * rng.lognormvariate(-(SIGMA**2) / 2, SIGMA))
                for _ in range(call_count):
                    get(callee_port)
                calls_s.append(time.thread_time())
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *arguments):
            pass

    server.RequestHandlerClass = Handler
    server.serve_forever()


class Server(ThreadingHTTPServer):
    request_queue_size = 4096


def start_services(stack):
    """Start the processes, and return the port of each service."""
    speed = rounds_per_second()
    ports = {None: None}
    for name, (cpu_s, core, callee, call_count) in SERVICES.items():
        server = stack.enter_context(Server((HOST, 0), BaseHTTPRequestHandler))
        ports[name] = server.server_port
        arguments = server, core, cpu_s * speed, ports[callee], call_count
        process = multiprocessing.get_context("fork").Process(target=serve, args=arguments, daemon=True)
        process.start()
        stack.callback(process.terminate)
    return ports


async def send_requests(port, rates, rng):
    """Send Poisson arrivals without waiting for replies. Return when each was due and when it was answered."""
    origin_s = time.perf_counter()

    async def request(due_s):
        reader, writer = await asyncio.open_connection(HOST, port)
        writer.write(b"GET / HTTP/1.0\r\n\r\n")
        reply = await reader.read()
        writer.close()
        assert reply.startswith(b"HTTP/1.0 200"), reply
        return due_s, time.perf_counter() - origin_s

    tasks = []
    for (due_s, rate), (end_s, _) in pairwise(rates.items()):
        while (due_s := due_s + rng.expovariate(rate)) < end_s:
            await asyncio.sleep(origin_s + due_s - time.perf_counter())
            tasks.append(asyncio.create_task(request(due_s)))
    return np.array(await asyncio.gather(*tasks))


def recovery_s(load, in_flight_at):
    """Return the time from the end of an overload until the backlog has drained, or NaN without an overload."""
    if load is not OVERLOAD:
        return math.nan
    end_s = sum(length_s for length_s, _ in load.steps[:2])
    waits_s = np.arange(0, load.steps[2][0], 0.25)
    return next((wait_s for wait_s in waits_s if in_flight_at(end_s + wait_s) <= RECOVERED_IN_FLIGHT), math.inf)


def measure(load, rates, port, seed):
    """Return the mean and the p99 in ms, and the time to recover, of one real run."""
    due_s, answered_s = asyncio.run(send_requests(port, rates, random.Random(seed))).T
    times_ms = 1000 * (answered_s - due_s)
    recovery = recovery_s(load, lambda at_s: np.count_nonzero((due_s <= at_s) & (at_s < answered_s)))
    return times_ms.mean(), np.percentile(times_ms, 99), recovery


def predict(load, rates, cpu_time, sigma, seed):
    """Like `measure`, for the model."""
    calls = [
        {"source": name, "destination": callee, "per_request": count}
        for name, (_, _, callee, count) in SERVICES.items()
        if callee
    ]
    graph = sim.CallGraph(calls, cpu_time=cpu_time, sigma=sigma, rate=rates, goal="1s", timeout="10m")
    cluster = k8slab.Cluster.from_frame({"node": ["0", "1"], "cpu": 1, "memory": "4Gi", "label:core": ["0", "1"]})
    parts = [
        sim.Deployment(name, {"cpu": "400m"}, spec={"nodeSelector": {"core": str(core)}})
        for name, (_, core, _, _) in SERVICES.items()
    ]
    run = k8slab.Simulation(cluster, parts, call_graph=graph, seed=seed).start(rates.index[-1] + 60, progress=False)
    recovery = recovery_s(load, lambda at_s: run.advance(at_s - run.time_s).frames.end_to_end["in_flight"].iloc[-1])
    metrics = run.finish().metrics
    return metrics["end_to_end_mean"][0], metrics["end_to_end_p99"][0], recovery


def cpu_used(ports):
    return {name: json.loads(get(ports[name], "/cpu")) for name in SERVICES}


def main():
    # An overload keeps hundreds of connections open.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with ExitStack() as stack:
        ports = start_services(stack)
        os.sched_setaffinity(0, {0})
        before = cpu_used(ports)
        rates = {MODERATE.name: MODERATE.rates(SERVICES["api"][0])}
        measured = {MODERATE.name: measure(MODERATE, rates[MODERATE.name], ports["web"], 0)}
        after = cpu_used(ports)
        cpu_time = {name: (total_s - before[name][0]) / len(calls_s) for name, (total_s, calls_s) in after.items()}
        sigma = {name: statistics.stdev(map(math.log, calls_s)) for name, (_, calls_s) in after.items()}
        print(pd.DataFrame({"cpu_time_ms": pd.Series(cpu_time) * 1000, "sigma": sigma}).round(2), flush=True)
        for load in HIGH, OVERLOAD:
            rates[load.name] = load.rates(cpu_time["api"])
            before = cpu_used(ports)["api"]
            runs = [measure(load, rates[load.name], ports["web"], seed + 1) for seed in range(load.repeats)]
            measured[load.name] = np.mean(runs, axis=0)
            total_s, calls_s = cpu_used(ports)["api"]
            mean_ms = 1000 * (total_s - before[0]) / (len(calls_s) - len(before[1]))
            print(f"{load.name}: a call of api took {mean_ms:.2f} ms of CPU", flush=True)

    rows = []
    for load in MODERATE, HIGH, OVERLOAD:
        runs = np.array([predict(load, rates[load.name], cpu_time, sigma, seed) for seed in range(MODEL_SEEDS)])
        for name, real, model in zip(("mean_ms", "p99_ms", "recovery_s"), measured[load.name], runs.T, strict=True):
            # The real runs have sampling noise too. The model's spread over seeds shows how much.
            noise_percent = 100 * model.std(ddof=1) / math.sqrt(load.repeats) / model.mean()
            rows.append((load.name, name, real, model.mean(), 100 * (model.mean() / real - 1), noise_percent))
    table = pd.DataFrame(rows, columns=["load", "metric", "real", "model", "error_percent", "noise_percent"])
    print(table.dropna().round(1).to_string(index=False))


if __name__ == "__main__":
    main()
