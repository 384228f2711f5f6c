"""Nodes on loopback, and an HTTP client that checks every response against the served OpenAPI document."""
import atexit
import http.client
import json
import re
import ssl
import sys
import tempfile
from collections.abc import Iterator
from functools import cached_property, partial
from pathlib import Path
from typing import Any

from tests.rig import Settings, wait
from tests.rig.cluster import Cluster
from tests.rig.shapes import Dev, Shape

PROGRAMS = Path(sys.argv[1]).resolve()
KEYS = "--set semel.idempotency.keys=true"
SETTINGS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}
SCRATCH = tempfile.TemporaryDirectory(prefix="semel-rest-")
WORK = Path(SCRATCH.name)
TYPES = {dict: "object", list: "array", str: "string", int: "integer", bool: "boolean", type(None): "null"}
until = partial(wait.until, pause_s=0.05, timeout_s=90)


class Servers(Cluster):
    """Runs until the test ends."""

    def __init__(self, shape: Shape, settings: Settings | None = None) -> None:
        super().__init__(WORK, shape, SETTINGS | (settings or {}), PROGRAMS)
        atexit.register(self.kill)
        self.start()

    def address(self, name: str) -> str:
        """A listener's address, as the first broker prints it."""
        pattern = rf"(?m)^semel.* {name}(?:=| https?://)(\S+)\s"
        return until(f"the address of {name}", lambda: self.check_running() or re.search(pattern, self.brokers[0].output()))[1]

    def cli(self, command: str, text: str = "") -> str:
        return self.semel(*command.split(), stdin=text)


def dev(settings: Settings, *flags: str) -> Servers:
    return Servers(Dev(flags=flags), settings)


class Api:
    """Paths are relative to /v1/topics/. Keyword arguments are HTTP headers."""

    def __init__(self, address: str, tls: ssl.SSLContext | None = None, **headers: str) -> None:
        self.address, self.tls, self.headers = address, tls, headers

    def open(self, method: str, path: str, body: Any = None, **headers: str) -> http.client.HTTPResponse:
        connection = (http.client.HTTPSConnection(self.address, timeout=60, context=self.tls) if self.tls
                      else http.client.HTTPConnection(self.address, timeout=60))
        connection.request(method, path if path.startswith("/") else f"/v1/topics/{path}",
                           json.dumps({"records": body}) if isinstance(body, list) else body,
                           {name.replace("_", "-"): value for name, value in (self.headers | headers).items()})
        return connection.getresponse()

    def get(self, path: str, status: int = 200, **headers: str) -> Any:
        return self.checked("get", path, self.open("GET", path, **headers), status)

    def post(self, path: str, body: Any, status: int = 200, **headers: str) -> Any:
        return self.checked("post", path, self.open("POST", path, body, **headers), status)

    def events(self, path: str, **headers: str) -> Iterator[dict[str, str]]:
        response, event = self.open("GET", path, Accept="text/event-stream", **headers), {}
        assert response.headers["Content-Type"] == "text/event-stream", response.read()
        for line in response:
            if line == b"\n":
                yield event
                event = {}
            else:
                event.update([line.decode()[:-1].split(": ", 1)])

    @cached_property
    def document(self) -> dict:
        return json.load(self.open("GET", "/openapi.json"))

    def checked(self, method: str, path: str, response: http.client.HTTPResponse, status: int) -> Any:
        body = json.load(response)
        assert response.status == status, f"{method} {path[:100]}: {response.status} {str(body)[:500]}"
        assert ("Retry-After" in response.headers) == body.get("retriable", False)
        route = re.sub("^[^/]+", "/v1/topics/{topic}", re.sub("^/v1/queues/[^/]+", "/v1/queues/{queue}", path.split("?")[0]))
        described = self.resolve(self.document["paths"][route][method]["responses"][str(status)])
        self.conform(body, described["content"][response.headers["Content-Type"]]["schema"])
        return body

    def resolve(self, part: dict) -> dict:
        if "$ref" not in part:
            return part
        kind, name = part["$ref"].split("/")[2:]
        return self.document["components"][kind][name]

    def conform(self, value: Any, schema: dict) -> None:
        schema = self.resolve(schema)
        assert TYPES[type(value)] in schema["type"] and all(name in value for name in schema.get("required", [])), (value, schema)
        if isinstance(value, dict):
            for name, field in value.items():
                self.conform(field, schema["properties"][name])
        elif isinstance(value, list):
            for element in value:
                self.conform(element, schema["items"])


def last_offset(event: dict[str, str]) -> int:
    """Of an event of one partition."""
    return int(event["id"].split(":")[1])
