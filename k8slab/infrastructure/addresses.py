"""TCP addresses. A port without a host means loopback."""

import ipaddress
import re
from typing import Final, NamedTuple

from k8slab.errors import InputError

LOOPBACK: Final = "127.0.0.1"
_ADDRESS: Final = re.compile(
    r"(?:tcp://)?(?:(?:\[(?P<ipv6>[0-9A-Fa-f:.]+)\]|(?P<host>[\w.-]+))?:)?(?P<port>[0-9]{1,5})"
)


class Address(NamedTuple):
    """A host and a TCP port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def is_loopback(host: str) -> bool:
    """Return whether only this machine can reach a host. Names are not resolved, so only "localhost" counts."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def parse_address(value: object, where: str) -> Address:
    """Parse a port or "HOST:PORT". `where` starts the error message.

    >>> [str(parse_address(value, "x")) for value in (7001, "localhost:7001", "tcp://[::1]:7001")]
    ['127.0.0.1:7001', '127.0.0.1:7001', '[::1]:7001']
    """
    match = _ADDRESS.fullmatch(str(value))
    if match is None or not 0 < int(match["port"]) < 2**16:
        shown = "an address with credentials" if "@" in str(value) else repr(value)
        raise InputError(f'{where}: got {shown}; expected a port from 1 to 65535, or "HOST:PORT"')
    host = match["ipv6"] or match["host"] or LOOPBACK
    return Address(LOOPBACK if host.lower() == "localhost" else host, int(match["port"]))
