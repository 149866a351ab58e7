"""Credentials, certificates, proxies and discovery, against small servers on loopback."""

import base64
import json
import os
import select
import shutil
import socket
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import BaseRequestHandler

import pytest

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.live.snapshot import write_snapshot
from k8slab.domain.ports.object_store import AccessDenied, StoreUnavailable, Unauthenticated, UnknownKind
from k8slab.errors import InputError
from k8slab.infrastructure import VirtualClock
from k8slab.infrastructure.kubernetes import api as api_module
from k8slab.infrastructure.kubernetes import connection
from k8slab.infrastructure.kubernetes.api import KubernetesApi
from k8slab.infrastructure.kubernetes.kinds import SNAPSHOT_KINDS

pytest.importorskip("kubernetes")

needs_openssl = pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")


class Api(BaseHTTPRequestHandler):
    """Answers from the server's `answers`, which hold a body or a status by path."""

    def do_GET(self):
        self.server.tokens.append(self.headers.get("Authorization"))
        answer = {"/version": {"gitVersion": "v1"}, **self.server.answers}.get(self.path.partition("?")[0], 404)
        self.send_response(answer if isinstance(answer, int) else 200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *arguments):
        pass


class Tunnel(BaseRequestHandler):
    """A SOCKS5 or HTTP proxy that notes the request, and connects it to the server's `target` whatever it names."""

    def handle(self):
        client, is_socks = self.request, self.request.recv(1, socket.MSG_PEEK) == b"\x05"
        if is_socks:
            client.recv(4096)
            client.sendall(b"\x05\x00")
        request = client.recv(4096)
        while not (is_socks or request.endswith(b"\r\n\r\n")):
            request += client.recv(4096)
        self.server.tokens.append(request)
        client.sendall(b"\x05\x00\x00\x01" + bytes(6) if is_socks else b"HTTP/1.1 200 OK\r\n\r\n")
        with socket.create_connection(("127.0.0.1", self.server.target)) as upstream:
            while data := (source := select.select([client, upstream], [], [])[0][0]).recv(65536):
                (upstream if source is client else client).sendall(data)


@pytest.fixture
def serve():
    def start(handler=Api, context=None, **settings):
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), handler))
        vars(server).update({"tokens": [], "answers": {}, "handle_error": lambda *_: None, **settings})
        server.url = f"http{'s' if context else ''}://127.0.0.1:{server.server_port}"
        if context:
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        stack.callback(server.shutdown)
        return server

    with ExitStack() as stack:
        yield start


@pytest.fixture
def connect(tmp_path, monkeypatch):
    def open_api(server, user=None, **cluster):
        cluster = {"server": server, **{key.replace("_", "-"): value for key, value in cluster.items()}}
        config = {
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "me"}}],
            "clusters": [{"name": "lab", "cluster": cluster}],
            "users": [{"name": "me", "user": user or {"token": "one"}}],
        }
        (tmp_path / "config").write_text(json.dumps(config))
        return stack.enter_context(KubernetesApi(tmp_path / "config", "lab"))

    monkeypatch.setattr(api_module, "_READ_ATTEMPTS", 1)
    with ExitStack() as stack:
        yield open_api


def plugin(folder, **status):
    """Return a user whose plugin prints this status, and adds a line to the file `runs`."""
    version = "client.authentication.k8s.io/v1"
    (folder / "reply").write_text(json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": status}))
    return {"exec": {"apiVersion": version, "command": "sh", "args": ["-c", f"cd '{folder}'; echo >> runs; cat reply"]}}


def authority(folder, name="old"):
    """Create an authority without key identifiers, and return a server context with a certificate for api.invalid."""
    bare = "subjectKeyIdentifier=none\nauthorityKeyIdentifier=none\n"
    sections = f"[ca]\nbasicConstraints=critical,CA:TRUE\n{bare}[leaf]\nsubjectAltName=DNS:api.invalid\n{bare}"
    (folder / "openssl.cnf").write_text(f"[req]\ndistinguished_name=dn\n[dn]\n{sections}")
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -config openssl.cnf"
    for arguments in (
        f"-extensions ca -subj /CN=ca -keyout {name}.key -out {name}.crt",
        f"-extensions leaf -subj /CN=api -keyout leaf.key -out leaf.crt -CA {name}.crt -CAkey {name}.key",
    ):
        subprocess.run(f"{new} {arguments}".split(), cwd=folder, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "leaf.crt", folder / "leaf.key")
    return context


@pytest.mark.long
def test_plugin_runs_once_per_expiry_and_is_retried_after_a_failure(serve, connect, tmp_path, monkeypatch):
    server, clock = serve(), VirtualClock(0)
    monkeypatch.setattr(connection, "WallClock", lambda: clock)
    api = connect(server.url, plugin(tmp_path, token="one", expirationTimestamp="1970-01-01T00:04:00Z"))

    def runs_after(seconds):
        clock.advance(seconds)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda _: api.server_version(), range(8)))
        return len((tmp_path / "runs").read_text())

    assert runs_after(239) == 1
    plugin(tmp_path, token="two", expirationTimestamp="1970-01-01T00:08:00Z")
    assert (runs_after(1), server.tokens) == (2, ["Bearer one"] * 8 + ["Bearer two"] * 8)
    (tmp_path / "reply").unlink()
    with pytest.raises(StoreUnavailable, match=r"cannot renew the credentials .* failed with status 1"):
        runs_after(240)
    plugin(tmp_path, token="three", expirationTimestamp="1970-01-01T00:00:00Z")  # as if the clock were wrong
    assert (runs_after(2), server.tokens[-1]) == (4, "Bearer three")


def recording_plugin(folder, **settings):
    """Return a user whose plugin prompts, and writes its request to the file `request` in its working folder."""
    user = plugin(folder, token="one")
    script = f"#!/bin/sh\necho ENTER-THIS-CODE >&2\nprintenv KUBERNETES_EXEC_INFO > request\ncat '{folder}/reply'\n"
    (folder / "plugin").write_text(script)
    (folder / "plugin").chmod(0o755)
    return {"exec": user["exec"] | {"command": "./plugin", **settings}}


@pytest.mark.long
@needs_openssl
def test_plugin_runs_in_the_current_folder_with_stderr_and_the_cluster(connect, tmp_path, monkeypatch, capfd):
    authority(tmp_path)
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    extensions = [{"name": "client.authentication.k8s.io/exec", "extension": {"audience": "lab"}}]
    user = recording_plugin(tmp_path, provideClusterInfo=True)
    connect("https://127.0.0.1:1", user, certificate_authority="old.crt", extensions=extensions)
    assert "ENTER-THIS-CODE" in capfd.readouterr().err
    assert json.loads((tmp_path / "work" / "request").read_text())["spec"]["cluster"] == {
        "server": "https://127.0.0.1:1",
        "certificate-authority-data": base64.b64encode((tmp_path / "old.crt").read_bytes()).decode(),
        "config": {"audience": "lab"},
    }


@pytest.mark.long
@pytest.mark.parametrize(
    ("mode", "has_terminal", "expected"),
    [("Never", True, False), ("IfAvailable", True, True), ("IfAvailable", False, False), ("Always", True, True)],
)
def test_plugin_is_interactive_as_its_mode_says(serve, connect, tmp_path, monkeypatch, mode, has_terminal, expected):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "isatty", lambda _: has_terminal)
    connect(serve().url, recording_plugin(tmp_path, interactiveMode=mode))
    assert json.loads((tmp_path / "request").read_text())["spec"] == {"interactive": expected}


def test_plugin_that_needs_a_terminal_fails_without_one(serve, connect, tmp_path, monkeypatch):
    monkeypatch.setattr(os, "isatty", lambda _: False)
    with pytest.raises(InputError, match="stdin is not a terminal"):
        connect(serve().url, recording_plugin(tmp_path, interactiveMode="Always"))


@pytest.mark.long
@needs_openssl
@pytest.mark.parametrize(
    "credentials",
    [
        {"token": "own"},
        {"username": "me", "password": "own"},
        {"client-certificate": "leaf.crt", "client-key": "leaf.key"},
    ],
)
def test_plugin_does_not_run_beside_other_credentials(serve, connect, tmp_path, credentials):
    authority(tmp_path)
    assert connect(serve().url, plugin(tmp_path, token="one") | credentials).server_version() == "v1"
    assert not (tmp_path / "runs").exists()


@pytest.mark.long
def test_rejected_token_is_read_again_once(serve, connect, tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "_RELOAD_INTERVAL_S", 0)
    server = serve(answers={"/version": 401})
    api = connect(server.url, plugin(tmp_path, token="one"))
    plugin(tmp_path, token="two")
    with pytest.raises(Unauthenticated):
        api.server_version()
    assert server.tokens == ["Bearer one", "Bearer two"]


@pytest.mark.long
def test_loopback_server_is_reached_without_the_proxy_of_the_environment(serve, connect, monkeypatch):
    server, proxy = serve(), serve()
    monkeypatch.setenv("http_proxy", proxy.url)
    monkeypatch.setenv("no_proxy", "other.invalid")
    assert (connect(server.url).server_version(), proxy.tokens) == ("v1", [])


@pytest.mark.long
@needs_openssl
def test_older_authority_is_accepted_and_chain_and_name_are_verified(serve, connect, tmp_path, monkeypatch):
    def strict_context(**arguments):
        context = default_context(**arguments)
        context.verify_flags |= ssl.VERIFY_X509_STRICT  # Python's default
        return context

    default_context, url = ssl.create_default_context, serve(context=authority(tmp_path)).url
    monkeypatch.setattr(ssl, "create_default_context", strict_context)
    authority(tmp_path, "other")
    assert connect(url, certificate_authority="old.crt", tls_server_name="api.invalid").server_version() == "v1"
    for file, name in ("other.crt", "api.invalid"), ("old.crt", "other.invalid"), ("old.crt", ""):
        with pytest.raises(Unauthenticated, match="cannot verify the TLS certificate"):
            connect(url, certificate_authority=file, **({"tls_server_name": name} if name else {})).server_version()


@pytest.mark.long
@needs_openssl
def test_plugin_can_supply_a_client_certificate(serve, connect, tmp_path):
    context = authority(tmp_path)
    context.verify_mode, context.verify_flags = ssl.CERT_REQUIRED, ssl.VERIFY_DEFAULT
    context.load_verify_locations(tmp_path / "old.crt")
    certificate, key = ((tmp_path / name).read_text() for name in ("leaf.crt", "leaf.key"))
    user = plugin(tmp_path, clientCertificateData=certificate, clientKeyData=key)
    api = connect(serve(context=context).url, user, certificate_authority="old.crt", tls_server_name="api.invalid")
    assert api.server_version() == "v1"


@pytest.mark.long
@needs_openssl
@pytest.mark.parametrize("scheme", ["socks5://", "http://me:secret@"])
def test_proxy_url_tunnels_to_the_server_by_name(scheme, serve, connect, tmp_path):
    proxy = serve(Tunnel, target=serve(context=authority(tmp_path)).server_port)
    settings = {"certificate_authority": "old.crt", "proxy_url": f"{scheme}127.0.0.1:{proxy.server_port}"}
    assert connect("https://api.invalid", **settings).server_version() == "v1"
    assert b"api.invalid" in proxy.tokens[0]
    assert (b"Basic bWU6c2VjcmV0" in proxy.tokens[0]) == ("@" in scheme)


@pytest.mark.long
def test_error_names_the_proxy_without_its_password(serve, connect):
    proxy = serve()  # it does not support CONNECT
    api = connect("https://api.invalid", proxy_url=proxy.url.replace("://", "://me:secret@"))
    with pytest.raises(StoreUnavailable, match=f"through the proxy {proxy.url}: Tunnel connection failed: 501$"):
        api.server_version()


def discovery(**served):
    """Return the discovery documents of resource.k8s.io, whose versions serve one resource each."""
    versions = [{"groupVersion": f"resource.k8s.io/{version}"} for version in served]
    lists = {f"/apis/resource.k8s.io/{version}": {"resources": [{"name": name}]} for version, name in served.items()}
    return {"/apis": {"groups": [{"name": "resource.k8s.io", "versions": versions}]}, **lists}


@pytest.mark.long
@pytest.mark.parametrize(
    ("version", "documents"), [("v7", discovery(v1="deviceclasses", v7="resourceslices")), ("v1beta1", {"/apis": 403})]
)
def test_kind_is_listed_in_the_version_that_the_server_has(version, documents, serve, connect):
    items = {f"/apis/resource.k8s.io/{version}/resourceslices": {"items": [{"metadata": {"name": "a"}}]}}
    api = connect(serve(answers=documents | items).url)
    assert [item.body["apiVersion"] for item in api.list("ResourceSlice").objects] == [f"resource.k8s.io/{version}"]
    with pytest.raises(UnknownKind):
        api.list("ResourceClaim")


@pytest.mark.long
@pytest.mark.parametrize(
    ("answer", "names", "code"),
    [
        ({"items": [{"metadata": {"name": "nightly"}}], "metadata": {}}, ["nightly"], "idle-cron-job"),
        (403, [], "forbidden-kind"),
    ],
)
def test_snapshot_has_the_cron_jobs_or_says_that_they_are_forbidden(serve, connect, tmp_path, answer, names, code):
    answers = {
        "/api/v1/nodes": {"items": [], "metadata": {}},
        "/apis/batch/v1": {"resources": [{"name": "cronjobs"}]},
        "/apis/batch/v1/cronjobs": answer,
    }
    kinds = [kind for kind in SNAPSHOT_KINDS if kind in ("Node", "CronJob")]
    write_snapshot(connect(serve(answers=answers).url), kinds, tmp_path / "dump.json", {})
    dump = Dump.read(tmp_path / "dump.json")
    assert [item.name for item in dump.cron_jobs()] == names
    assert [notice.code for notice in dump.report.notices()] == [code]


@pytest.mark.long
def test_forbidden_kind_is_unknown_only_if_no_version_has_it(serve, connect):
    paths = ("v1/resourceclaims", "v1/resourceslices", "v7/resourceslices")
    forbidden = {f"/apis/resource.k8s.io/{path}": 403 for path in paths}
    api = connect(serve(answers=discovery(v1="deviceclasses", v7="resourceslices") | forbidden).url)
    for kind, error in ("ResourceClaim", UnknownKind), ("ResourceSlice", AccessDenied):
        with pytest.raises(error):
            api.list(kind)
