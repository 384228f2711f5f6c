"""The channel options and retries that the examples share."""
import sys
import time
from collections.abc import Callable

import grpc

OPTIONS = [
    # Without keepalive, a stream waits forever for a broker that has stopped responding.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 10_000),
    ("grpc.http2.max_pings_without_data", 0),
    # Records arrive decompressed, and can exceed the default of 4 MiB.
    ("grpc.max_receive_message_length", 128 << 20),
]
RETRIED = {"UNAVAILABLE", "ABORTED", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED"}
# A status without details comes from gRPC or a proxy. There, RESOURCE_EXHAUSTED means the receive limit, which is permanent.
RETRIED_WITHOUT_DETAILS = {"UNAVAILABLE", "INTERNAL", "CANCELLED", "UNKNOWN", "DEADLINE_EXCEEDED"}
ATTEMPTS = 120


def retry(call: Callable[..., None], *arguments: object) -> None:
    failures = 0
    while True:
        started = time.monotonic()
        try:
            return call(*arguments)
        except grpc.RpcError as error:
            # A stream that lasted for minutes was working, so the count starts again.
            failures = 1 if time.monotonic() - started > 120 else failures + 1
            has_details = "grpc-status-details-bin" in dict(error.trailing_metadata() or ())
            if error.code().name not in (RETRIED if has_details else RETRIED_WITHOUT_DETAILS) or failures == ATTEMPTS:
                raise
            print(f"again, after {error.code().name}: {error.details()}", file=sys.stderr)
            time.sleep(min(0.1 * failures, 1))
