"""A connection to a broker, with one request in flight."""
import select
import struct
from socket import IPPROTO_TCP, TCP_NODELAY, create_connection
from socket import socket as Socket

from .codec import Malformed, Message, Reader, schema

# In place of a response. They have the shape of an error, so they are compared like one.
CLOSED: Message = {"ErrorCode": "connection closed"}
SILENT: Message = {"ErrorCode": "no response"}
TIMEOUT_S = 10


def framed(data: bytes) -> bytes:
    return len(data).to_bytes(4) + data


class Connection:
    """Connects when it is first used, and again after the broker has closed it."""

    def __init__(self, address: str, timeout_s: float = TIMEOUT_S) -> None:
        self.address, self.timeout_s = address, timeout_s
        self.socket: Socket | None = None
        self.api, self.version = "", 0

    def call(self, api: str, version: int, request: Message, client: str = "oracle") -> Message:
        self.send(api, version, request, client)
        if api == "Produce" and request.get("Acks") == 0:
            # There is no response, and a failure closes the connection.
            return CLOSED if self.call("ApiVersions", 0, {}) is CLOSED else {"ErrorCode": 0}
        return self.receive()

    def connect(self) -> Socket:
        if self.socket is None:
            host, port = self.address.rsplit(":", 1)
            self.socket = create_connection((host, int(port)), self.timeout_s)
            self.socket.setsockopt(IPPROTO_TCP, TCP_NODELAY, 1)
        return self.socket

    def exchange(self, request: bytes) -> bytes:
        """Sends an encoded request and returns the encoded response, each without its length. Raises the socket's errors."""
        self.connect().sendall(framed(request))
        return self.read_frame()

    def send(self, api: str, version: int, request: Message, client: str) -> None:
        socket = self.connect()
        self.api, self.version = api, version
        body = schema(f"{api}Request")
        header = {"RequestApiKey": body.key, "RequestApiVersion": version, "ClientId": client}
        frame = schema("RequestHeader").encode(header, 2 if version in body.flexible else 1) + body.encode(request, version)
        try:
            socket.sendall(framed(frame))
        except ConnectionError:
            return  # `receive` finds it closed.

    def answered(self) -> bool:
        return self.socket is None or bool(select.select([self.socket], [], [], 0)[0])

    def receive(self) -> Message:
        try:
            reader = Reader(self.read_frame())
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

    def read_frame(self) -> bytes:
        return self.read(struct.unpack(">i", self.read(4))[0])

    def read(self, count: int) -> bytes:
        data = bytearray()
        while len(data) < count:
            if self.socket is None or not (more := self.socket.recv(count - len(data))):
                raise ConnectionResetError("the broker closed the connection")
            data += more
        return bytes(data)

    def close(self) -> None:
        if self.socket is not None:
            self.socket.close()
            self.socket = None
