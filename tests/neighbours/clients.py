"""Clients that never retry. With the user None they do not log in."""
import base64
import http.client
import json
import socket
import struct
import threading
import time
from contextlib import closing, suppress
from typing import Any

import grpc
from google.protobuf.message_factory import GetMessageClass

from tests.rig.net import HOST, port_of
from tests.rig.wire.codec import Message, Reader, unsigned_varint
from tests.rig.wire.connection import Connection

from .apis import KAFKA, METHODS, Api
from .cluster import MECHANISM, PASSWORD, TIMEOUT_S, SharedCluster, scram


class Kafka:
    def __init__(self, cluster: SharedCluster, user: str | None, timeout_s: float = TIMEOUT_S) -> None:
        connection = Connection(cluster.bootstrap, timeout_s)
        self.socket, self.exchange, self.close = connection.connect(), connection.exchange, connection.close
        if user:
            self.call(Api("SaslHandshake", 1), {"mechanism": MECHANISM})
            self.authenticate(scram(user, self.authenticate)[1])

    def authenticate(self, data: bytes) -> bytes:
        response = self.call(Api("SaslAuthenticate", 1), {"auth_bytes": data})
        if response["error_code"]:
            raise ConnectionRefusedError(response["error_message"])
        return response["auth_bytes"]

    def call(self, api: Api, request: Message) -> Message:
        return decode(api, self.exchange(api.encode(request)))


def decode(api: Api, response: bytes) -> Any:
    if api.is_grpc:
        return GetMessageClass(METHODS[api.name].output_type).FromString(response)
    schema = KAFKA[api.name][1]
    return schema.decode(Reader(response[4 + (api.version in schema.flexible and api.name != "ApiVersions"):]), api.version)


class Grpc:
    """grpcio, with a connection of its own to each node."""

    def __init__(self, cluster: SharedCluster, user: str | None) -> None:
        self.cluster, self.user = cluster, user
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0),
                   ("grpc.max_receive_message_length", -1), ("grpc.max_metadata_size", 1 << 24)]
        self.channels = {port_of(node.grpc): grpc.insecure_channel(node.grpc, options) for node in cluster.brokers + cluster.coordinators}
        self.proof, self.renew_at = "", 0.0

    def login(self) -> list[tuple[str, str]]:
        def challenge(first: bytes) -> bytes:
            api = Api("AuthenticationService/Challenge")
            request = api.encode({"mechanism": MECHANISM, "client_first": first})
            return decode(api, self.channels[self.cluster.ports["grpc"]].unary_unary(api.path)(request, TIMEOUT_S)).server_first

        if not self.user:
            return []
        if self.renew_at < time.monotonic():
            self.renew_at, self.proof = time.monotonic() + 30, b" ".join(map(base64.b64encode, scram(self.user, challenge))).decode()
        return [("authorization", f"{MECHANISM} {self.proof}")]

    def start(self, api: Api, request: Any, timeout_s: float | None = TIMEOUT_S) -> Any:
        """Takes bytes, or an iterator of them. The call is an iterator of encoded responses."""
        port = self.cluster.port_of(api.name)
        kind = self.channels[port].unary_stream if isinstance(request, bytes) else self.channels[port].stream_stream
        return kind(api.path)(request, timeout_s, self.login())

    def call(self, api: Api, request: Message) -> Any:
        port = self.cluster.port_of(api.name)
        return decode(api, self.channels[port].unary_unary(api.path)(api.encode(request), TIMEOUT_S, self.login()))

    def close(self) -> None:
        for channel in self.channels.values():
            channel.close()


class StalledHttp2:
    """A connection that stays alive, but has no window for responses. Its calls may send 64 KiB together."""

    DATA, HEADERS, SETTINGS, PING = 0, 1, 4, 6

    def __init__(self, port: int) -> None:
        self.socket, self.lock, self.stream = socket.create_connection((HOST, port), 4 * TIMEOUT_S), threading.Lock(), -1
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.send(self.SETTINGS, 0, 0, struct.pack(">HI", 4, 0))  # SETTINGS_INITIAL_WINDOW_SIZE
        threading.Thread(target=self.acknowledge, daemon=True).start()

    def send(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        with self.lock, suppress(ConnectionError):
            self.socket.sendall(len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload)

    def acknowledge(self) -> None:
        with suppress(OSError), self.socket.makefile("rb") as frames:
            while len(header := frames.read(9)) == 9:
                payload = frames.read(int.from_bytes(header[:3]))
                if header[3] in (self.SETTINGS, self.PING) and not header[4]:
                    self.send(header[3], 1, 0, payload if header[3] == self.PING else b"")

    def start(self, api: Api, login: list[tuple[str, str]], data: bytes, end: bool) -> None:
        def literal(text: str) -> bytes:
            return (bytes([len(text)]) if len(text) < 127 else b"\x7f" + unsigned_varint(len(text) - 127)) + text.encode()

        headers = [(":method", "POST"), (":scheme", "http"), (":authority", HOST), (":path", api.path),
                   ("content-type", "application/grpc"), ("te", "trailers"), *login]
        self.stream += 2
        self.send(self.HEADERS, 4, self.stream, b"".join(b"\0" + literal(name) + literal(value) for name, value in headers))
        if data:
            self.send(self.DATA, end, self.stream, b"\0" + data)

    def close(self) -> None:
        with self.socket, suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)


class Rest:
    """The HTTP API, with a gRPC client's login and a new connection for each request."""

    def __init__(self, client: Grpc) -> None:
        self.client = client

    def send(self, path: str, body: str | None = None) -> tuple[int, Any]:
        """The status and the content."""
        headers = dict(self.client.login()) | {"content-type": "application/json"}
        with closing(http.client.HTTPConnection(HOST, self.client.cluster.ports["rest"], TIMEOUT_S)) as connection:
            connection.request("GET" if body is None else "POST", f"/v1/topics/{path}", body and body.encode(), headers)
            response = connection.getresponse()
            return response.status, json.load(response)

    def call(self, path: str, body: str | None = None) -> Any:
        status, content = self.send(path, body)
        assert status == 200, f"{path}: {content}"
        return content


class Console:
    """A session, with a new connection for each request."""

    def __init__(self, cluster: SharedCluster, user: str | None) -> None:
        self.port, self.headers = cluster.ports["console"], {"content-type": "application/json"}
        self.headers["x-csrf-token"] = self.call("session")["csrfToken"]
        if user:
            self.headers["x-csrf-token"] = self.call("login", {"user": user, "password": PASSWORD})["csrfToken"]

    def call(self, path: str, body: Message | None = None) -> Any:
        connection = http.client.HTTPConnection(HOST, self.port, TIMEOUT_S)
        try:
            connection.request("GET" if body is None else "POST", f"/api/{path}", None if body is None else json.dumps(body), self.headers)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        assert response.status < 300, f"/api/{path}: {response.status} {text}"
        if cookie := response.getheader("set-cookie"):
            self.headers["cookie"] = cookie.split(";")[0]
        return json.loads(text) if response.getheader("content-type") == "application/json" else text
