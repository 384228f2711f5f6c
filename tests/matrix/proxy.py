"""A proxy on loopback between one client and all brokers. It counts responses, and loses some."""
import socket
import struct
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress

HOST = "127.0.0.1"
PRODUCE, FETCH, OFFSET_COMMIT = 0, 1, 8
# Which responses of each API are lost, counted from 1. The broker has served the request, and the client's connection closes.
LOST: dict[int, tuple[int, ...]] = {PRODUCE: (2, 5, 8), FETCH: (1, 4), OFFSET_COMMIT: (1,)}


class Proxy:
    def __init__(self, brokers: list[str], loses_commits: bool) -> None:
        self.lost = LOST if loses_commits else LOST | {OFFSET_COMMIT: ()}
        self.responses: Counter[int] = Counter()
        self.lock = threading.Lock()
        self.listeners = {int(broker.rpartition(":")[2]): socket.create_server((HOST, 0)) for broker in brokers}
        self.ports = {port: listener.getsockname()[1] for port, listener in self.listeners.items()}
        self.address = f"{HOST}:{min(self.ports.values())}"
        for port in self.listeners:
            spawn(self.accept, port)

    def close(self) -> None:
        disconnect(*self.listeners.values())

    def accept(self, port: int) -> None:
        with self.listeners[port] as listener, suppress(OSError):
            while True:
                spawn(self.serve, listener.accept()[0], port)

    def serve(self, client: socket.socket, port: int) -> None:
        apis: dict[bytes, int] = {}
        with client, socket.create_connection((HOST, port)) as broker:
            requests = spawn(forward_requests, client, broker, apis)
            with suppress(OSError):
                for frame in frames(broker):
                    if self.loses(apis.pop(frame[4:8])):
                        break
                    client.sendall(self.readdress(frame))
            disconnect(client, broker)
            requests.join()

    def loses(self, api: int) -> bool:
        with self.lock:
            self.responses[api] += 1
            return self.responses[api] in self.lost.get(api, ())

    def readdress(self, frame: bytes) -> bytes:
        """Every response that names a broker has its port right after its host, in every version."""
        for theirs, ours in self.ports.items():
            frame = frame.replace(HOST.encode() + struct.pack(">i", theirs), HOST.encode() + struct.pack(">i", ours))
        return frame


def forward_requests(client: socket.socket, broker: socket.socket, apis: dict[bytes, int]) -> None:
    """Notes the API key of each correlation id in `apis`."""
    with suppress(OSError):
        for frame in frames(client):
            apis[frame[8:12]] = int.from_bytes(frame[4:6])
            broker.sendall(frame)
    disconnect(client, broker)


def frames(source: socket.socket) -> Iterator[bytes]:
    source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with source.makefile("rb") as stream:
        while size := stream.read(4):
            yield size + stream.read(int.from_bytes(size))


def disconnect(*sockets: socket.socket) -> None:
    for one in sockets:
        with suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)


def spawn(work: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread
