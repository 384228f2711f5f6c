"""An HTTP proxy that disturbs requests to an object store. It keeps the Host header, so signatures stay valid."""
import collections
import http.client
import random
import threading
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

FAULTS = {
    "delay": "forwards the request after up to half a second",
    "fail": "responds with 500 or 503",
    "deny": "responds with 403, which clients do not retry",
    "drop-before": "closes the connection without forwarding the request",
    "drop-after": "forwards the request, and closes the connection without the response",
    "late": "closes the connection, and forwards the request up to three seconds later",
    "truncate": "closes the connection in the middle of the response's body",
    "hang": "holds the request until the faults are changed",
}
FLAKY = {"delay": 0.1, "fail": 0.04, "drop-before": 0.03, "drop-after": 0.03, "late": 0.02, "truncate": 0.03}
ERROR_CODES = {403: "AccessDenied", 500: "InternalError", 503: "SlowDown"}


class Proxy(ThreadingHTTPServer):
    """`faults` has each fault's probability and can be replaced at any time. `counts` has how often each was drawn."""

    request_queue_size = 256

    def __init__(self, upstream: str, faults: dict[str, float] | None = None, seed: int = 1,
                 handler: type[Handler] | None = None) -> None:
        super().__init__(("127.0.0.1", 0), handler or Handler)
        self.upstream, self.address = upstream, f"127.0.0.1:{self.server_port}"
        self.faults, self.random = faults or {}, random.Random(seed)
        self.counts: collections.Counter[str] = collections.Counter()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.faults = {}
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def handle(self) -> None:
        # Clients are killed, and time out.
        with suppress(OSError, http.client.HTTPException):
            super().handle()

    def serve(self) -> None:
        size, faults, draw = int(self.headers.get("Content-Length", 0)), self.server.faults, self.server.random
        if len(body := self.rfile.read(size)) < size:
            return
        [fault] = draw.choices([*faults, "none"], [*faults.values(), max(0, 1 - sum(faults.values()))])
        self.server.counts[fault] += 1
        self.close_connection |= fault in ("drop-before", "drop-after", "late", "truncate")
        match fault:
            case "fail" | "deny":
                status = 403 if fault == "deny" else draw.choice((500, 503))
                error = f"<Error><Code>{ERROR_CODES[status]}</Code><Message>injected by the proxy</Message></Error>".encode()
                self.respond(status, {"Content-Length": str(len(error))}, error)
            case "drop-before":
                pass
            case "drop-after" | "late":
                timer = threading.Timer(draw.uniform(0, 3) * (fault == "late"), self.forward_unanswered, [body])
                timer.start()
                if fault == "drop-after":
                    timer.join()
            case _:
                time.sleep(draw.uniform(0, 0.5) * (fault == "delay"))
                while fault == "hang" and self.server.faults is faults:
                    time.sleep(0.1)
                status, headers, content = self.forward(body)
                self.respond(status, headers, content[:len(content) // 2] if fault == "truncate" else content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def forward(self, body: bytes) -> tuple[int, dict[str, str], bytes]:
        with closing(http.client.HTTPConnection(self.server.upstream, timeout=120)) as connection:
            connection.request(self.command, self.path, body or None, dict(self.headers))
            response = connection.getresponse()
            content = response.read()
        headers = {name.title(): value for name, value in response.getheaders() if name.lower() not in ("connection", "transfer-encoding")}
        return response.status, {"Content-Length": str(len(content))} | headers, content

    def forward_unanswered(self, body: bytes) -> None:
        with suppress(OSError, http.client.HTTPException):
            self.forward(body)

    def respond(self, status: int, headers: dict[str, str], content: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)
