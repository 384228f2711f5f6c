"""An S3 store in memory that counts requests, has a link of limited speed, and can pretend to hold millions of old objects."""
import heapq
import re
import threading
import time
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import islice, takewhile
from pathlib import Path
from urllib.parse import parse_qsl, unquote

PAGE, PIECE = 1000, 1 << 16


class MockStore(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects: dict[str, bytes] = {}
        # The prefix of empty objects that exist only in listings, and their number.
        self.old = "", range(0)
        self.requests: Counter[str] = Counter()
        self.sent = self.received = 0
        self.is_down, self.bytes_per_s, self.link_free_at, self.link = False, 0, 0.0, threading.Lock()
        self.keys = folder / "keys"
        self.keys.write_text("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n")
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def settings(self) -> dict[str, object]:
        own = {"url": "s3://mock", "endpoint": f"http://127.0.0.1:{self.server_port}", "credentials.file": self.keys}
        return {f"semel.object.store.{name}": value for name, value in own.items()}

    def transfer(self, size: int) -> None:
        if self.bytes_per_s:
            with self.link:
                self.link_free_at = done = max(time.monotonic(), self.link_free_at) + size / self.bytes_per_s
            time.sleep(max(0, done - time.monotonic()))

    def names(self, prefix: str, after: str) -> Iterator[str]:
        start, numbers = self.old
        old = numbers[bisect_right(numbers, max(after, prefix), key=lambda number: f"{start}{number:016x}"):]
        stored = sorted(key for key in list(self.objects) if key > after and key.startswith(prefix))
        return heapq.merge(stored, takewhile(lambda key: key.startswith(prefix), (f"{start}{number:016x}" for number in old)))

    def listing(self, query: dict[str, str]) -> bytes:
        prefix = query.get("prefix", "")
        if "delimiter" in query:
            folders = {found[0] for key in list(self.objects) if (found := re.match(re.escape(prefix) + "[^/]*/", key))}
            rows = [f"<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>" for folder in folders]
        else:
            keys = list(islice(self.names(prefix, query.get("continuation-token") or query.get("start-after", "")), PAGE))
            rows = [f"<Contents><Key>{key}</Key><Size>{len(self.objects.get(key, b''))}</Size>"
                    "<LastModified>2027-01-01T00:00:00Z</LastModified></Contents>" for key in keys]
            rows += [f"<NextContinuationToken>{key}</NextContinuationToken>" for key in keys[PAGE - 1:]]
        return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: MockStore

    def handle(self) -> None:
        with suppress(OSError):
            super().handle()

    def serve(self) -> None:
        store, (path, _, query) = self.server, self.path.partition("?")
        key, size = unquote(path).removeprefix("/mock").lstrip("/"), int(self.headers.get("Content-Length", 0))
        if len(body := self.rfile.read(size)) < size:
            return
        kind = "LIST" if "list-type" in query else self.command
        store.requests[kind] += 1
        store.received += size
        if store.is_down:
            self.respond(503, b"<Error><Code>SlowDown</Code></Error>")
        elif kind == "LIST":
            self.respond(200, store.listing(dict(parse_qsl(query))))
        elif kind == "PUT":
            store.objects[key] = body
            self.respond(200, b"")
        elif kind == "POST":
            keys = re.findall("<Key>(.*?)</Key>", body.decode())
            for one in keys:
                store.objects.pop(one, None)
            self.respond(200, f"<DeleteResult>{''.join(f'<Deleted><Key>{one}</Key></Deleted>' for one in keys)}</DeleteResult>".encode())
        elif (content := store.objects.get(key)) is None:
            self.respond(404, b"<Error><Code>NoSuchKey</Code></Error>")
        elif wanted := re.findall(r"\d+", self.headers.get("Range", "")):
            first, end = int(wanted[0]), min([len(content), *(int(last) + 1 for last in wanted[1:])])
            self.respond(206, memoryview(content)[first:end], f"bytes {first}-{end - 1}/{len(content)}")
        else:
            self.respond(200, content)

    do_GET = do_PUT = do_POST = serve

    def respond(self, status: int, content: bytes | memoryview, content_range: str = "") -> None:
        self.send_response_only(status)
        for name, value in ("ETag", "1"), ("Content-Length", str(len(content))), ("Content-Range", content_range):
            if value:
                self.send_header(name, value)
        self.end_headers()
        for at in range(0, len(content), PIECE):
            if self.server.is_down and status < 300:
                self.close_connection = True
                return
            self.server.transfer(len(piece := content[at:at + PIECE]))
            self.server.sent += self.wfile.write(piece)
