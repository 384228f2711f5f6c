"""Failed calls, and whether they can be repeated."""
from collections.abc import Iterable
from contextlib import suppress
from typing import cast

import grpc
from google.protobuf.message import DecodeError

from . import _wire

# With Semel's error detail, these mean that a repeated call stores nothing twice.
_REFUSED_FOR_NOW = {"UNAVAILABLE", "ABORTED", "RESOURCE_EXHAUSTED"}
# Without the detail, these come from gRPC or a proxy.
_INTERRUPTED = {"UNAVAILABLE", "INTERNAL", "CANCELLED", "UNKNOWN", "DEADLINE_EXCEEDED"}
# gRPC reports only in its text that a call had no connection. With an unknown text, the call counts as possibly sent.
_NOT_SENT = ("failed to connect to all addresses", "DNS resolution failed", "errors resolving")


class Error(Exception):
    """A call has failed."""

    def __init__(self, message: str, code: str = "UNKNOWN", name: str = "", reason: str = "", retriable: bool = False) -> None:
        super().__init__(message)
        self.code = code
        """The gRPC status, such as `NOT_FOUND`."""
        self.name = name
        """Kafka's name of the error, such as `TOPIC_AUTHORIZATION_FAILED`. Empty unless a broker returned the error."""
        self.reason = reason
        """Semel's name of an error that Kafka has no code for, such as `IDEMPOTENCY_KEY_REUSED`. Otherwise empty."""
        self.retriable = retriable
        """Whether the same call may succeed later."""


class UnknownOutcomeError(Error):
    """A call has failed, but may have taken effect."""


def from_status(failure: grpc.RpcError, address: str) -> Error:
    code, text = failure.code().name, failure.details() or ""
    if detail := _detail(failure):
        is_unknown = code in ("UNKNOWN", "DEADLINE_EXCEEDED")
        kind = UnknownOutcomeError if is_unknown else Error
        return kind(text, code, detail.name, detail.reason, code in _REFUSED_FOR_NOW or (is_unknown and detail.retriable))
    if code == "UNIMPLEMENTED":
        text = f"this is no broker's gRPC port, or the broker is too old for this call. {text}".strip()
    is_unknown = code in _INTERRUPTED and not (code == "UNAVAILABLE" and text.startswith(_NOT_SENT))
    return (UnknownOutcomeError if is_unknown else Error)(f"{code} at {address}: {text}", code, retriable=code in _INTERRUPTED)


def _detail(failure: grpc.RpcError) -> _wire.error.Error | None:
    trailers = dict(cast("Iterable[tuple[str, bytes]]", failure.trailing_metadata() or ()))
    with suppress(DecodeError):
        for detail in _wire.Status.FromString(trailers.get("grpc-status-details-bin", b"")).details:
            if detail.type_url.endswith("/semel.v1.Error"):
                return _wire.error.Error.FromString(detail.value)
    return None
