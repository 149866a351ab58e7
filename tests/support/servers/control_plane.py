"""A disposable Kubernetes control plane without kubelets.

Without kubelets and drivers, a test must itself mark pods as running, delete terminating pods with a grace period of
0, and provision volumes. The node lifecycle controller is off, so nodes need no heartbeats.
"""

import http.client
import json
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path

from tests.support.servers.processes import Server, free_port, program, wait_until

_CLUSTER_SCOPED = {
    "CSIDriver", "CSINode", "ClusterRole", "ClusterRoleBinding", "DeviceClass", "Namespace", "Node",
    "PersistentVolume", "PriorityClass", "ResourceSlice", "RuntimeClass", "StorageClass", "VolumeAttachment",
}  # fmt: skip
_RATE_LIMIT = 5000  # the default of 50 requests per second would limit benchmarks


class ApiError(Exception):
    """The API server answered with an error status."""

    def __init__(self, status, text):
        super().__init__(f"{status}: {text}")
        self.status = status


def collection_path(api_version, kind, namespace=None):
    """Return the URL path of the objects of a kind, in one namespace or in all."""
    name = kind.lower()
    plural = name + "es" if name.endswith("s") else name[:-1] + "ies" if name.endswith("y") else name + "s"
    group = "/api/v1" if api_version == "v1" else f"/apis/{api_version}"
    scope = f"/namespaces/{namespace}" if namespace and kind not in _CLUSTER_SCOPED else ""
    return f"{group}{scope}/{plural}"


class ControlPlane:
    """etcd and an API server, optionally with the controller manager and the scheduler. Use it in a `with` block.

    `kubeconfig` is the path of an administrator's kubeconfig. Logs are in `folder`.
    """

    def __init__(self, folder, *, controllers="*,-node-lifecycle-controller", scheduler=True, api_flags=()):
        self.folder = Path(folder)
        self.folder.mkdir(parents=True, exist_ok=True)
        self.port = free_port()
        self.url = f"https://127.0.0.1:{self.port}"
        self.token = secrets.token_hex(16)
        self.certificate = self.folder / "tls.crt"
        self.kubeconfig = self.write_kubeconfig("admin", self.token)
        self._key = self.folder / "tls.key"
        self._controllers, self._with_scheduler, self._api_flags = controllers, scheduler, api_flags
        self._servers = {}

    def __enter__(self):
        try:
            self._create_credentials()
            self._start_api_server(self._start_etcd())
            if self._with_scheduler:
                self.start_scheduler()
            if self._controllers:
                self._start_controller_manager()
            else:
                self._wait_for("/api/v1/namespaces/default")
                self.create({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}})
            self._wait_for("/api/v1/namespaces/default/serviceaccounts/default")  # pods are rejected without it
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *error):
        for server in reversed(self._servers.values()):
            server.kill()

    # -- Requests ----------------------------------------------------------------------

    def request(self, method, path, body=None):
        """Send a request as the administrator, and return the decoded answer. PATCH is a merge patch."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        request = urllib.request.Request(
            self.url + path,
            data=None if body is None else json.dumps(body).encode(),
            headers={"Authorization": f"Bearer {self.token}", "Content-Type": content_type},
            method=method,
        )
        try:
            with self._opener.open(request, timeout=120) as response:
                text = response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                raise ApiError(error.code, error.read().decode()) from None
        return json.loads(text) if text.startswith("{") else text

    def watch(self, path):
        """Yield the events of a collection, starting with its present objects, until the API server stops."""
        query = "?watch=true&resourceVersion=0&timeoutSeconds=86400"
        request = urllib.request.Request(self.url + path + query, headers={"Authorization": f"Bearer {self.token}"})
        with suppress(OSError, http.client.HTTPException), self._opener.open(request) as response:
            yield from (json.loads(line) for line in response if line.endswith(b"\n"))

    def create(self, manifest):
        """Create an object, by default in the namespace `default`, and return it as stored."""
        namespace = manifest["metadata"].get("namespace", "default")
        return self.request("POST", collection_path(manifest["apiVersion"], manifest["kind"], namespace), manifest)

    def list(self, kind, api_version="v1", namespace=None):
        """Return the objects of a kind, each with `apiVersion` and `kind`."""
        items = self.request("GET", collection_path(api_version, kind, namespace))["items"]
        return [{"apiVersion": api_version, "kind": kind, **item} for item in items]

    def delete_all(self, kind, api_version="v1", namespace="default"):
        """Delete the objects of a kind without a grace period."""
        self.request("DELETE", collection_path(api_version, kind, namespace), {"gracePeriodSeconds": 0})

    def kubectl(self, *arguments):
        """Run kubectl as the administrator, and return its output."""
        command = [program("kubectl"), "--kubeconfig", self.kubeconfig, "--cache-dir", self.folder / "cache"]
        done = subprocess.run([*command, *arguments], capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def write_kubeconfig(self, user, token, url=None):
        """Write a kubeconfig with one context, named `lab`, and return its path."""
        cluster = {"server": url or self.url, "certificate-authority": str(self.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "lab",
            "clusters": [{"name": "lab", "cluster": cluster}],
            "users": [{"name": user, "user": {"token": token}}],
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": user}}],
        }
        path = self.folder / f"{user}.kubeconfig"
        path.write_text(json.dumps(config))
        return path

    # -- Processes ---------------------------------------------------------------------

    def stop(self, name):
        """Kill a component, such as "kube-scheduler" or "kube-apiserver"."""
        self._servers[name].kill()

    def restart_api_server(self):
        """Kill the API server if it runs, start it on the same port, and wait until it is ready."""
        self.stop("kube-apiserver")
        self._servers["kube-apiserver"].start()
        self._wait_for("/readyz")

    def start_scheduler(self, flags=(), **settings):
        """Start kube-scheduler. `settings` are further fields of its KubeSchedulerConfiguration."""
        config = {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": {"kubeconfig": str(self.kubeconfig), "qps": _RATE_LIMIT, "burst": _RATE_LIMIT},
            "leaderElection": {"leaderElect": False},
            **settings,
        }
        path = self.folder / "scheduler.json"
        path.write_text(json.dumps(config))
        self._start("kube-scheduler", {"config": path, "secure-port": 0}, flags)  # port 0 turns its own server off

    def _start(self, name, flags, more=()):
        if name in self._servers:
            self.stop(name)
        command = [program(name), *(f"--{flag}={value}" for flag, value in flags.items()), *more]
        self._servers[name] = Server(command, self.folder / f"{name}.log").start()

    def _create_credentials(self):
        subject = ["-subj", "/CN=control-plane", "-addext", "subjectAltName=IP:127.0.0.1"]
        command = [program("openssl"), "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "7", *subject]
        subprocess.run([*command, "-keyout", self._key, "-out", self.certificate], check=True, capture_output=True)
        (self.folder / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.certificate))
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)

    def _start_etcd(self):
        client, peer = (f"https://127.0.0.1:{free_port()}" for _ in range(2))
        flags = {
            "data-dir": self.folder / "etcd",
            "unsafe-no-fsync": "true",
            "initial-cluster": f"default={peer}",
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
        }
        for side in ("", "peer-"):
            flags[f"{side}cert-file"] = flags[f"{side}trusted-ca-file"] = self.certificate
            flags[f"{side}key-file"] = self._key
            flags[f"{side}client-cert-auth"] = "true"
        self._start("etcd", flags)
        return client

    def _start_api_server(self, etcd_url):
        flags = {
            "etcd-servers": etcd_url,
            "etcd-cafile": self.certificate,
            "etcd-certfile": self.certificate,
            "etcd-keyfile": self._key,
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",  # the default rejects a loopback address
            "secure-port": self.port,
            "tls-cert-file": self.certificate,
            "tls-private-key-file": self._key,
            "token-auth-file": self.folder / "tokens.csv",
            "anonymous-auth": "false",
            "authorization-mode": "RBAC",
            "service-cluster-ip-range": "10.96.0.0/16",
            "service-account-issuer": self.url,
            "service-account-key-file": self._key,
            "service-account-signing-key-file": self._key,
            # This plugin taints new nodes, and only the node lifecycle controller would remove the taint.
            "disable-admission-plugins": "TaintNodesByCondition",
        }
        self._start("kube-apiserver", flags, self._api_flags)
        self._wait_for("/readyz")

    def _start_controller_manager(self):
        flags = {
            "kubeconfig": self.kubeconfig,
            "secure-port": 0,
            "leader-elect": "false",
            "controllers": self._controllers,
            "kube-api-qps": _RATE_LIMIT,
            "kube-api-burst": _RATE_LIMIT,
            "flex-volume-plugin-dir": self.folder / "flex",
            "service-account-private-key-file": self._key,
            "root-ca-file": self.certificate,
        }
        self._start("kube-controller-manager", flags)

    def _wait_for(self, path):
        def answers():
            for server in self._servers.values():
                server.check()
            try:
                return self.request("GET", path)
            except ApiError, OSError, http.client.HTTPException:
                return False

        wait_until(answers, f"{path} (logs are in {self.folder})", timeout=300, interval=0.25)
