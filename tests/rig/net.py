"""Loopback addresses, and HTTP requests to them."""
import collections
import itertools
import random
import socket
import urllib.request
from contextlib import suppress

from . import CheckError
from .wait import TIMEOUT_S

HOST = "127.0.0.1"
# Below the ports that the system gives to connections: a server that is killed finds its own free when it comes back.
PORTS = range(16_000, 32_000)
CANDIDATES = itertools.islice(itertools.cycle(PORTS), random.randrange(len(PORTS)), None)
# A UDP socket claims the port with its number, as in tests/lib, so that no other test takes it while its server is down.
CLAIMS: collections.deque[socket.socket] = collections.deque(maxlen=640)
WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_port() -> int:
    for port in itertools.islice(CANDIDATES, len(PORTS)):
        with socket.socket() as probe, socket.socket(type=socket.SOCK_DGRAM) as claim, suppress(OSError):
            claim.bind((HOST, port))
            probe.bind((HOST, port))
            CLAIMS.append(claim.dup())
            return port
    raise CheckError(f"no port of {HOST} is free")


def free_address() -> str:
    return f"{HOST}:{free_port()}"


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])


def fetch(request: str | urllib.request.Request, timeout_s: float = TIMEOUT_S) -> str:
    """The body of a successful response."""
    with WITHOUT_PROXY.open(request, timeout=timeout_s) as response:
        return str(response.read().decode())
