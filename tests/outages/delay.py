"""Delays the packets that have a firewall mark. Not every kernel has netem, so they take a detour through a TUN device."""
import fcntl
import os
import queue
import select
import struct
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

DEVICE = "slow"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
# With an IPv6 address, getaddrinfo would stop returning IPv4 addresses.
ROUTES = f"""link set {DEVICE} addrgenmode none
link set {DEVICE} up mtu 65000 txqueuelen 10000
rule add priority 2 lookup local
rule delete priority 0
route add default dev {DEVICE} table 1
rule add priority 1 fwmark 1 lookup 1
"""


@contextmanager
def delayed(seconds: float) -> Iterator[None]:
    """For packets with the mark 1. To be used once in a network namespace."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    for setting, value in [("route_localnet", 1), ("accept_local", 1), ("rp_filter", 0)]:
        for name in ("all", DEVICE):
            with open(f"/proc/sys/net/ipv4/conf/{name}/{setting}", "w") as file:
                file.write(str(value))
    subprocess.run(["ip", "-batch", "-"], input=ROUTES, text=True, check=True)
    packets: queue.SimpleQueue[tuple[float, bytes] | None] = queue.SimpleQueue()
    has_ended = threading.Event()

    def take() -> None:
        while not has_ended.is_set():
            if select.select([device], [], [], 0.1)[0]:
                packets.put((time.monotonic() + seconds, os.read(device, 65536)))
        packets.put(None)

    def give() -> None:
        for due, packet in iter(packets.get, None):
            time.sleep(max(0, due - time.monotonic()))
            os.write(device, packet)

    threads = [threading.Thread(target=job) for job in (take, give)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        subprocess.run(["ip", "rule", "delete", "priority", "1"], check=True)
        has_ended.set()
        for thread in threads:
            thread.join()
        os.close(device)
