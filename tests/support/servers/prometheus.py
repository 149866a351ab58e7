"""A real Prometheus server on loopback, with basic authentication and a week of stored traffic."""

import json
import struct
import time
import urllib.error
import urllib.request
from base64 import b64encode
from pathlib import Path
from urllib.parse import quote, urlencode

import numpy as np

from tests.support.servers.processes import Server, free_port, program, wait_until

PASSWORD = "pass/word@of-tests"
_BCRYPT = "$2b$04$8bq69RtJZpSRzoqXe.mXXOBWfmhlK3nZmb0roYTj/aZ8dexN9Cyme"
DAY_S = 86_400


class Prometheus:
    """Scrapes the loopback ports in `targets`. Use it in a `with` block."""

    def __init__(self, folder, targets=()):
        folder, self.port = Path(folder), free_port()
        job = {"job_name": "k8slab", "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in targets]}]}
        (folder / "config.yml").write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]}))
        (folder / "web.yml").write_text(json.dumps({"basic_auth_users": {"reader": _BCRYPT}}))
        flags = [
            f"--config.file={folder / 'config.yml'}",
            f"--web.config.file={folder / 'web.yml'}",
            f"--storage.tsdb.path={folder / 'data'}",
            f"--web.listen-address=127.0.0.1:{self.port}",
            "--web.enable-remote-write-receiver",
            # Without this, the server would split the stored week into blocks in the background.
            "--storage.tsdb.min-block-duration=30d",
            "--storage.tsdb.max-block-duration=30d",
        ]
        self.server = Server([program("prometheus"), *flags], folder / "prometheus.log")

    def url(self, password=PASSWORD):
        return f"http://reader:{quote(password, safe='')}@127.0.0.1:{self.port}"

    def request(self, path, body=None, headers=None, **parameters):
        """Return the body of the answer."""
        headers = {"Authorization": "Basic " + b64encode(f"reader:{PASSWORD}".encode()).decode(), **(headers or {})}
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}{path}?{urlencode(parameters)}", body, headers)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=120) as response:
            return response.read()

    def value(self, query):
        """Return the current value of a query, or None if it has no result."""
        result = json.loads(self.request("/api/v1/query", query=query))["data"]["result"]
        return float(result[0]["value"][1]) if result else None

    def store_traffic(self):
        """Store eight days of `http_requests_total`, whose rate is a daily cosine between 200 and 1,000 per second."""
        times_s = int(time.time()) + np.arange(-8 * DAY_S, 300, 60)
        rates = 600 + 400 * np.cos(2 * np.pi * (times_s - times_s[0]) / DAY_S)
        self.write("http_requests_total", times_s, np.cumsum(rates * 60))
        self._store_cpu_usage(times_s, rates)

    def _store_cpu_usage(self, times_s, rates):
        """Store what cAdvisor and kubernetes-mixin record for two pods of a Deployment and one of a StatefulSet."""
        for pod, kind in (("web-a", "deployment"), ("web-b", "deployment"), ("db-0", "statefulset")):
            labels = {"namespace": "shop", "pod": pod}
            for container in ("main", ""):  # The series without a container is the pod's total.
                self.write(
                    "container_cpu_usage_seconds_total", times_s, np.cumsum(rates * 0.06), container=container, **labels
                )
            owner = {"workload": pod.partition("-")[0], "workload_type": kind}
            self.write(
                "namespace_workload_pod:kube_pod_owner:relabel", times_s, np.ones(len(times_s)), **labels, **owner
            )

    def write(self, name, times_s, values, **labels):
        """Send one series in the remote write protocol: a protocol buffer in a Snappy block of one literal."""
        pairs = sorted({"__name__": name, **labels}.items())
        series = [_field(1, _field(1, key.encode()) + _field(2, value.encode())) for key, value in pairs if value]
        for time_s, value in zip(times_s.tolist(), values.tolist(), strict=True):
            series.append(_field(2, b"\x09" + struct.pack("<d", value) + b"\x10" + _varint(time_s * 1000)))
        message = _field(1, b"".join(series))
        block = _varint(len(message)) + b"\xfc" + struct.pack("<I", len(message) - 1) + message
        self.request("/api/v1/write", block, {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"})

    def _is_ready(self):
        self.server.check()
        try:
            return self.request("/-/ready")
        except urllib.error.HTTPError as error:
            error.close()
            return False
        except OSError:
            return False

    def __enter__(self):
        self.server.start()
        try:
            wait_until(self._is_ready, "Prometheus")
        except BaseException:
            self.server.kill()
            raise
        return self

    def __exit__(self, *error):
        self.server.kill()


def _varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _field(number, content):
    return bytes([number << 3 | 2]) + _varint(len(content)) + content
