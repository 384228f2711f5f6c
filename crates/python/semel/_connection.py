"""Channels to the brokers, and calls on them. Every call blocks its thread."""
import itertools
import os
import random
import re
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import grpc
from google.protobuf.message import Message

from . import _wire
from ._durations import backoff
from ._errors import Error, UnknownOutcomeError, from_status
from ._logins import Password, Session, Token

_OPTIONS: list[tuple[str, int | str]] = [
    # Without keepalive, a call waits until its deadline for a broker that has stopped responding.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 10_000),
    ("grpc.http2.max_pings_without_data", 0),
    # A job that exceeded a limit would fail each worker in turn.
    ("grpc.max_receive_message_length", -1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 2000),
    # Despite its name, this limits the time to connect.
    ("grpc.min_reconnect_backoff_ms", 5000),
]


@dataclass(frozen=True)
class Tls:
    """Paths of PEM files. Without `ca`, gRPC's public CAs are trusted. `cert` and `key` are a client certificate."""

    ca: str | os.PathLike[str] | None = None
    cert: str | os.PathLike[str] | None = None
    key: str | os.PathLike[str] | None = None
    server_name: str | None = None
    """The name that the brokers' certificates must have, if it is not the host of their address."""

    def __post_init__(self) -> None:
        if (self.cert is None) != (self.key is None):
            raise ValueError("a client certificate needs both cert and key")


class Connection:
    """Calls one broker, and moves on to the next when a call fails there."""

    def __init__(self, addresses: str | Sequence[str], tls: Tls | None, login: Password | Token | None, client_id: str) -> None:
        self._addresses = _parse(addresses)
        if not isinstance(tls, Tls | None) or not isinstance(login, Password | Token | None):
            raise TypeError("tls must be a semel.Tls, and login a semel.Password or a semel.Token")
        if isinstance(login, Password) and login.mechanism == "PLAIN" and not tls:
            raise ValueError("PLAIN would send the password unencrypted: use TLS, or SCRAM")
        if not re.fullmatch(r"[ -~]+", client_id):
            raise ValueError(f"client_id must be printable ASCII, not {client_id!r}")
        if tls:
            ca, key, cert = _pem(tls.ca, "CERTIFICATE"), _pem(tls.key, "PRIVATE KEY"), _pem(tls.cert, "CERTIFICATE")
            credentials = grpc.ssl_channel_credentials(ca, key, cert)
            options = [*_OPTIONS, ("grpc.ssl_target_name_override", tls.server_name)] if tls.server_name else _OPTIONS
            self._channels = [grpc.secure_channel(address, credentials, options) for address in self._addresses]
        else:
            self._channels = [grpc.insecure_channel(address, _OPTIONS) for address in self._addresses]
        self._session, self._client_id = Session(login) if login else None, client_id
        self._current, self._is_closed = random.randrange(len(self._channels)), False

    def close(self) -> None:
        self._is_closed = True
        for channel in self._channels:
            channel.close()

    def call[R: Message](self, method: str, request: Message, response: type[R], timeout: float) -> R:
        """One try, at one broker."""
        broker = self._current
        try:
            return self._call_logged_in(broker, method, request, response, timeout)
        except Error as error:
            if error.retriable and self._current == broker:
                self._current = (broker + 1) % len(self._channels)
            raise

    def call_with_retries[R: Message](self, method: str, request: Message, response: type[R], timeout: float, *, is_idempotent: bool,
                                      abandoned: threading.Event) -> R:
        """Unless the request is idempotent, it is repeated only after a failure that is known to have had no effect."""
        deadline, has_unknown_try = time.monotonic() + timeout, False
        for failures in itertools.count(1):
            try:
                return self.call(method, request, response, deadline - time.monotonic())
            except Error as error:
                has_unknown_try |= isinstance(error, UnknownOutcomeError)
                pause = backoff(failures)
                # A try without the time to connect would only replace the cause with DEADLINE_EXCEEDED.
                has_time = time.monotonic() + pause + 0.1 < deadline
                if error.retriable and (is_idempotent or not has_unknown_try) and has_time and not abandoned.wait(pause):
                    continue
                if not has_unknown_try:
                    raise
                raise UnknownOutcomeError(f"{error} (the call may have taken effect)", error.code, error.name, error.reason,
                                          error.retriable) from None
        raise AssertionError

    def _call_logged_in[R: Message](self, broker: int, method: str, request: Message, response: type[R], timeout: float) -> R:
        def challenge(first: _wire.security.ChallengeRequest) -> _wire.security.ChallengeResponse:
            return self._send(broker, "v1.AuthenticationService/Challenge", first, _wire.security.ChallengeResponse, deadline, None)

        deadline = time.monotonic() + timeout
        if not self._session:
            return self._send(broker, method, request, response, deadline, None)
        while True:
            header, is_new = self._session.header(challenge, max(deadline - time.monotonic(), 0))
            try:
                return self._send(broker, method, request, response, deadline, header)
            except Error as error:
                if error.code != "UNAUTHENTICATED":
                    raise
                self._session.refused(header)
                if is_new:
                    raise

    def _send[R: Message](self, broker: int, method: str, request: Message, response: type[R], deadline: float, login: str | None) -> R:
        metadata = (("client-id", self._client_id), *([("authorization", login)] if login else []))
        try:
            call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = self._channels[broker].unary_unary(f"/semel.{method}")
            return response.FromString(call(request.SerializeToString(), timeout=deadline - time.monotonic(), metadata=metadata))
        except grpc.RpcError as failure:
            raise from_status(failure, self._addresses[broker]) from None
        except ValueError:
            if self._is_closed:
                raise Error("the client is closed", "CANCELLED") from None
            raise


def _parse(addresses: str | Sequence[str]) -> list[str]:
    parsed = [address.strip() for address in (addresses.split(",") if isinstance(addresses, str) else addresses)]
    for address in parsed or [""]:
        match = re.fullmatch(r"(?:[^\s/:,]+|\[[^\s\]]+\]):(\d+)", address)
        if not match or not 0 < int(match[1]) < 65536:
            raise ValueError(f"an address must be HOST:PORT, such as 127.0.0.1:9190, not {address!r}")
    return parsed


def _pem(path: str | os.PathLike[str] | None, label: str) -> bytes | None:
    if path is None:
        return None
    content = Path(path).read_bytes()
    if f"{label}-----".encode() not in content or b"ENCRYPTED PRIVATE KEY-----" in content:
        raise ValueError(f"{path} has no unencrypted {label.lower()} in PEM format")
    return content
