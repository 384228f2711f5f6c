"""A connection to a broker, with one request in flight."""
import select
import socket
import struct

from .codec import Malformed, Message, Reader, schema

# In place of a response. They have the shape of an error, so they are compared like one.
CLOSED: Message = {"ErrorCode": "connection closed"}
SILENT: Message = {"ErrorCode": "no response"}
TIMEOUT_S = 10


class Connection:
    """Connects when it is first used, and again after the broker has closed it."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.socket: socket.socket | None = None
        self.api, self.version = "", 0

    def call(self, api: str, version: int, request: Message, client: str = "oracle") -> Message:
        self.send(api, version, request, client)
        if api == "Produce" and request.get("Acks") == 0:
            # There is no response, and a failure closes the connection.
            return CLOSED if self.call("ApiVersions", 0, {}) is CLOSED else {"ErrorCode": 0}
        return self.receive()

    def send(self, api: str, version: int, request: Message, client: str) -> None:
        if self.socket is None:
            host, port = self.address.rsplit(":", 1)
            self.socket = socket.create_connection((host, int(port)), TIMEOUT_S)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.api, self.version = api, version
        body = schema(f"{api}Request")
        header = {"RequestApiKey": body.key, "RequestApiVersion": version, "ClientId": client}
        frame = schema("RequestHeader").encode(header, 2 if version in body.flexible else 1) + body.encode(request, version)
        try:
            self.socket.sendall(struct.pack(">i", len(frame)) + frame)
        except ConnectionError:
            return  # `receive` finds it closed.

    def answered(self) -> bool:
        return self.socket is None or bool(select.select([self.socket], [], [], 0)[0])

    def receive(self) -> Message:
        try:
            reader = Reader(self.read(struct.unpack(">i", self.read(4))[0]))
        except (ConnectionError, TimeoutError) as error:
            self.close()
            return SILENT if isinstance(error, TimeoutError) else CLOSED
        body = schema(f"{self.api}Response")
        try:
            schema("ResponseHeader").decode(reader, int(self.version in body.flexible and self.api != "ApiVersions"))
            response = body.decode(reader, self.version)
        except Malformed as error:
            return {"ErrorCode": f"malformed response: {error}"}
        return {"ErrorCode": "malformed response: bytes after its end"} if reader.left() else response

    def read(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            if self.socket is None or not (more := self.socket.recv(count - len(data))):
                raise ConnectionResetError
            data += more
        return data

    def close(self) -> None:
        if self.socket is not None:
            self.socket.close()
            self.socket = None
