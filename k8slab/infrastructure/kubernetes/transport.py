"""The connection pool for an API server: which proxy it uses, and how it verifies the server, as kubectl does."""

import ssl
from typing import Any, Final
from urllib.parse import unquote, urlsplit

lazy import urllib3
lazy from kubernetes.client.rest import should_bypass_proxies
lazy from urllib3.contrib.socks import SOCKSProxyManager

from k8slab.errors import InputError
from k8slab.extras import require
from k8slab.infrastructure.addresses import is_loopback

_POOL_SIZE: Final = 64


def choose_proxy(configuration: Any, proxy_url: str, origin: str) -> str | None:
    """Return the kubeconfig's `proxy_url`, or else the proxy of the environment, which never applies to loopback."""
    server, proxy = urlsplit(configuration.host), proxy_url
    is_exempt = is_loopback(server.hostname) or should_bypass_proxies(server.geturl(), configuration.no_proxy or "")
    if not (proxy or is_exempt):
        proxy, origin = configuration.proxy, "HTTPS_PROXY"
    if not proxy:
        return None
    try:
        address = urlsplit(proxy if "://" in proxy else f"http://{proxy}")
        is_valid = address.scheme in ("http", "https", "socks5", "socks5h") and address.hostname and address.port != 0
    except ValueError:
        is_valid = False
    if not is_valid:
        raise InputError(f"{origin}: the proxy is not valid; expected an http://, https:// or socks5:// URL")
    if server.scheme == "http" and not is_loopback(address.hostname or ""):
        raise InputError(f"{origin}: plain HTTP would leave this machine through proxy-url. Use an https:// server.")
    return address.geturl()


def proxy_name(proxy: str) -> str:
    """Return a proxy's URL without its password."""
    address = urlsplit(proxy)
    return f"{address.scheme}://{address.netloc.rpartition('@')[2]}"


def connection_pool(configuration: Any) -> Any:
    """Return a urllib3 pool manager for the client's `Configuration`."""
    context = _tls_context(configuration)
    name = configuration.tls_server_name or None
    options: dict[str, Any] = {"maxsize": _POOL_SIZE, "ssl_context": context, "server_hostname": name}
    if not configuration.proxy:
        return urllib3.PoolManager(**options)
    proxy = urlsplit(configuration.proxy)
    user, password = unquote(proxy.username or ""), unquote(proxy.password or "")
    if proxy.scheme.startswith("socks"):
        require("socks", "kubernetes", "A SOCKS proxy")
        # The proxy resolves the server's name, which may exist only behind it.
        url = proxy_name(proxy._replace(scheme="socks5h").geturl())
        return SOCKSProxyManager(url, user or None, password or None, **options)
    headers = urllib3.make_headers(proxy_basic_auth=f"{user}:{password}") if user else None
    return urllib3.ProxyManager(configuration.proxy, proxy_headers=headers, proxy_ssl_context=context, **options)


def _tls_context(configuration: Any) -> ssl.SSLContext:
    """Return a context that verifies the certificate chain and the host name."""
    try:
        context = ssl.create_default_context(cafile=configuration.ssl_ca_cert)
        if configuration.cert_file:
            context.load_cert_chain(configuration.cert_file, configuration.key_file, password="")
    except OSError:
        raise InputError(
            "the kubeconfig's certificate-authority, client-certificate or client-key is not valid, unencrypted PEM"
        ) from None
    # Python also demands key identifiers, which older authorities of EKS and GKE lack and kubectl does not need.
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    context.hostname_checks_common_name = False
    return context
