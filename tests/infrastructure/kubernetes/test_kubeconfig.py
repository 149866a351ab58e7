"""Invalid kubeconfig files give clear errors that quote no credentials. These tests send no request."""

import base64
import json
import os
import select
import socket
import sys
import time

import pytest

from k8slab.errors import InputError
from k8slab.infrastructure.kubernetes.kubeconfig import check_transport, load_configuration

pytest.importorskip("kubernetes")

SECRET = "s3cret"
PROXY = "http://proxy.invalid:3128"
SERVER = {"server": "https://127.0.0.1"}


def kubeconfig(cluster=SERVER, user=None, **fields):
    config = {
        "current-context": "lab",
        "clusters": [{"name": "lab", "cluster": cluster}],
        "users": [{"name": "me", "user": user or {"token": SECRET}}],
        "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "me"}}],
    }
    return json.dumps(config | fields)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "there is no kubeconfig at"),
        ("", "not a complete kubeconfig"),
        (f"users:\n- token: {SECRET}: x", r"not valid YAML \(at line 2\)"),
        (kubeconfig(users=[{"name": "me", "token": SECRET}]), "not a complete kubeconfig"),
        (kubeconfig(**{"current-context": ""}), "Choose one with --context: lab"),
        (kubeconfig(user={"token": SECRET, "as": "reader"}), "impersonation"),
        (kubeconfig({"tls-server-name": "x"}), "no valid server address"),
        (kubeconfig({"server": f"https://me:{SECRET}@127.0.0.1"}), "no valid server address"),
        (kubeconfig(SERVER | {"insecure-skip-tls-verify": True}), "always verifies"),
        (kubeconfig(SERVER | {"certificate-authority": "absent.crt"}), "missing file, .*absent.crt"),
        (kubeconfig(SERVER | {"proxy-url": f"ftp://me:{SECRET}@127.0.0.1"}), "the proxy is not valid"),
        (kubeconfig({"server": "http://127.0.0.1", "proxy-url": PROXY}), "plain HTTP would leave this machine"),
    ],
)
def test_invalid_kubeconfig_is_rejected(content, message, tmp_path):
    if content is not None:
        (tmp_path / "config").write_text(content)
    with pytest.raises(InputError, match=message) as error:
        load_configuration(tmp_path / "config", None)
    assert SECRET not in str(error.value)
    assert error.value.__cause__ is None


def test_first_of_several_files_with_content_chooses_the_context(tmp_path, monkeypatch):
    (tmp_path / "empty").write_text("# nothing yet\n")
    (tmp_path / "first").write_text(kubeconfig())
    (tmp_path / "second").write_text(kubeconfig(**{"current-context": "other"}))
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(str(tmp_path / name) for name in ("empty", "first", "second")))
    assert load_configuration(None, None).configuration.host == SERVER["server"]


@pytest.mark.parametrize(
    ("user", "token"),
    [
        ({"token": "old", "tokenFile": "rotated"}, "new"),
        ({"token": "", "tokenFile": "rotated"}, "new"),
        ({"tokenFile": "rotated"}, "new"),
        ({"token": "old"}, "old"),
        ({"token": "old", "tokenFile": "absent"}, "old"),
        ({"token": "old", "tokenFile": "empty"}, "old"),
    ],
)
def test_token_file_beside_the_kubeconfig_takes_precedence(user, token, tmp_path):
    for name, text in {"config": kubeconfig(user=user), "rotated": " new\n", "empty": "\n"}.items():
        (tmp_path / name).write_text(text)
    assert list(load_configuration(tmp_path / "config", None).configuration.api_key.values()) == [f"Bearer {token}"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_kubeconfig_and_token_file_are_decoded_like_other_inputs(encoding, tmp_path):
    content = kubeconfig(user={"tokenFile": "NAME"}).replace("NAME", "ключ")
    (tmp_path / "config").write_text(content, encoding=encoding)
    (tmp_path / "ключ").write_text("new", encoding=encoding)
    assert list(load_configuration(tmp_path / "config", None).configuration.api_key.values()) == ["Bearer new"]
    (tmp_path / "config").write_text(f"\n# ключ\n{content}", encoding="cp1251")
    with pytest.raises(InputError, match="config, line 2: not UTF-8 text"):
        load_configuration(tmp_path / "config", None)


def test_first_file_that_defines_a_user_supplies_it_with_its_own_folder(tmp_path, monkeypatch):
    files = {"a": kubeconfig(users=[]), "b": kubeconfig(user={"tokenFile": "token"}), "c": kubeconfig()}
    for name, content in files.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "config").write_text(content)
        (tmp_path / name / "token").write_text(name)
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(str(tmp_path / name / "config") for name in files))
    assert list(load_configuration(None, None).configuration.api_key.values()) == ["Bearer b"]


def id_token(valid_s):
    claims = json.dumps({"sub": SECRET, "exp": time.time() + valid_s})
    return f"{SECRET}.{base64.urlsafe_b64encode(claims.encode()).decode().rstrip('=')}.signature"


@pytest.fixture
def write_oidc_login(tmp_path):
    """A function that writes a kubeconfig. The test fails if the provider is contacted or the file is changed."""
    path, written = tmp_path / "config", []
    with socket.create_server(("127.0.0.1", 0)) as provider:

        def write(token, cluster=SERVER, **fields):
            config = {"idp-issuer-url": f"https://127.0.0.1:{provider.getsockname()[1]}", "id-token": token}
            config |= {"client-id": "lab", "client-secret": SECRET, "refresh-token": SECRET}
            written.append(kubeconfig(cluster, {"auth-provider": {"name": "oidc", "config": config}, **fields}))
            path.write_text(written[-1])
            return path

        yield write
        assert not select.select([provider], [], [], 0)[0]
    assert path.read_text() == written[-1]


def bearer(login):
    (header,) = login.configuration.api_key.values()
    return header.removeprefix("Bearer ")


# The official client refreshes a token in its last five minutes.
@pytest.mark.parametrize("valid_s", [60, 3600])
def test_valid_oidc_token_is_used_until_it_expires(valid_s, write_oidc_login):
    token = id_token(valid_s)
    login = load_configuration(write_oidc_login(token), None)
    assert bearer(login) == token
    assert login.expires_ns / 1e9 == pytest.approx(time.time() + valid_s, abs=30)


@pytest.mark.parametrize(
    ("token", "problem"),
    [
        pytest.param(id_token(-1), "expired", id="expired"),
        (None, "no id-token"),
        (SECRET, "a damaged id-token"),
        (f"a.{SECRET}.c", "a damaged id-token"),
    ],
)
def test_oidc_login_without_a_valid_token_is_left_to_kubectl(token, problem, write_oidc_login):
    with pytest.raises(InputError, match=f"context 'lab' has {problem}.*`kubectl version`") as error:
        load_configuration(write_oidc_login(token), None)
    assert SECRET not in str(error.value)


def test_plain_token_takes_precedence_over_an_expired_oidc_login(write_oidc_login, tmp_path):
    (tmp_path / "plain").write_text("plain")
    assert bearer(load_configuration(write_oidc_login(id_token(-1), tokenFile="plain"), None)) == "plain"


def test_oidc_login_is_renewed_from_the_file_for_the_same_server_only(write_oidc_login):
    login = load_configuration(write_oidc_login(id_token(60)), None)
    write_oidc_login(id_token(-1))
    with pytest.raises(InputError, match="has expired"):
        login.renew()
    renewed = id_token(3600)
    write_oidc_login(renewed)
    assert bearer(login.renew()) == renewed
    write_oidc_login(renewed, {"server": "https://127.0.0.1:6443"})
    with pytest.raises(InputError, match="now names another server"):
        login.renew()


def test_plain_http_needs_loopback():
    check_transport("http://127.0.0.1:8001", True, "config")
    with pytest.raises(InputError, match="does not use TLS"):
        check_transport("http://cluster.invalid", True, "config")


@pytest.mark.parametrize(
    ("plugin", "message"),
    [
        ({"args": ["-c", f"raise SystemExit('{SECRET}')"]}, "credential plugin .* failed with status 1"),
        ({"args": ["-c", f"print('{SECRET}')"]}, "returned no valid credentials"),
        ({"command": "./absent", "installHint": "Get\nit."}, "plugin ./absent cannot be run: .* Get it"),
    ],
)
def test_failed_credential_plugin_is_an_error_without_its_output(plugin, message, tmp_path, caplog):
    plugin = {"apiVersion": "v1", "command": sys.executable, **plugin}
    (tmp_path / "config").write_text(kubeconfig(user={"exec": plugin}))
    with pytest.raises(InputError, match=message) as error:
        load_configuration(tmp_path / "config", "lab")
    assert SECRET not in str(error.value) + caplog.text


@pytest.mark.parametrize(
    ("cluster", "expected"),
    [
        (SERVER, None),
        ({"server": "http://localhost:8001"}, None),
        ({"server": "https://api.invalid"}, PROXY),
        ({"server": "https://exempt.invalid"}, None),
        ({"server": "https://exempt.invalid", "proxy-url": "socks5://127.0.0.1:1"}, "socks5://127.0.0.1:1"),
    ],
)
def test_proxy_is_chosen_as_by_kubectl(cluster, expected, tmp_path, monkeypatch):
    for name, value in {"http_proxy": PROXY, "https_proxy": PROXY, "no_proxy": "exempt.invalid"}.items():
        monkeypatch.setenv(name, value)
    (tmp_path / "config").write_text(kubeconfig(cluster))
    assert load_configuration(tmp_path / "config", None).configuration.proxy == expected
