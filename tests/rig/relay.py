"""A TCP relay that stands for distance: it delays each direction without limiting how much is in flight."""
import socket
import threading
import time
from contextlib import suppress
from queue import SimpleQueue
from socketserver import BaseRequestHandler, ThreadingTCPServer

from .net import HOST, free_port, port_of


class Relay(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 256

    def __init__(self, upstream: str, round_trip_s: float) -> None:
        super().__init__((HOST, free_port()), Connection)
        self.upstream, self.delay_s, self.address = upstream, round_trip_s / 2, f"{HOST}:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Connection(BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection((HOST, port_of(self.server.upstream))) as far:
            threading.Thread(target=self.carry, args=(far, self.request), daemon=True).start()
            self.carry(self.request, far)

    def carry(self, origin: socket.socket, destination: socket.socket) -> None:
        def deliver() -> None:
            with suppress(OSError):
                destination.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                for due, chunk in iter(in_flight.get, None):
                    time.sleep(max(0, due - time.monotonic()))
                    destination.sendall(chunk)
                destination.shutdown(socket.SHUT_RDWR)

        in_flight: SimpleQueue[tuple[float, bytes] | None] = SimpleQueue()
        delivery = threading.Thread(target=deliver, daemon=True)
        delivery.start()
        with suppress(OSError):
            while chunk := origin.recv(1 << 16):
                in_flight.put((time.monotonic() + self.server.delay_s, chunk))
        in_flight.put(None)
        delivery.join()
