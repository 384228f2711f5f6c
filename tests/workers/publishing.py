"""What `publish` stores, and when it retries."""
import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import semel
from semel import _wire

from tests.rig import clients
from tests.rig.net import free_address

from .queues import dev, raises


def run(folder: Path, programs: Path) -> None:
    retries()
    with dev(folder, programs) as (node, client):
        node.semel("topic", "create", "t", "--partitions=1")
        client.publish("t", {"a": "é"}, key="k", headers={"h": "1", "null": None})
        client.publish_many([semel.Record("t", value) for value in (b"\xff", "text", None, 0, b"")], atomic=True)
        assert [client.publish("t", 1, idempotency_key="once").duplicate for _ in range(2)] == [False, True]
        asyncio.run(publish_in_tasks(node.grpc))
        records = clients.read(node, "t")
        assert [one.value for one in records] == ['{"a":"é"}'.encode(), b"\xff", b"text", None, b"0", b"", b"1", *[b"task"] * 100], records
        assert (records[0].key, records[0].headers, records[1].key) == (b"k", [("h", b"1"), ("null", None)], None)
        with raises(semel.Error, "UNKNOWN_TOPIC_OR_PARTITION"):
            client.publish("missing", 1)
        with raises(TypeError, "key must be bytes, str or None"):
            client.publish("t", 1, key=7)
        with raises(ValueError, "HOST:PORT"):
            semel.Client(f"http://{node.grpc}")
        # An address that refuses the connection has stored nothing, whichever of them is tried first.
        with semel.Client([free_address(), free_address(), node.grpc]) as other:
            other.publish("t", 1)
    with raises(semel.Error, "closed"):
        client.publish("t", 1)


async def publish_in_tasks(address: str) -> None:
    async with semel.AsyncClient(address) as client:
        assert len({one.offset for one in await asyncio.gather(*(client.publish("t", "task") for _ in range(100)))}) == 100


def retries() -> None:
    """Against a server that fails every other call, with Semel's error detail or as a proxy would."""
    calls = []

    def publish(_request: bytes, context: grpc.ServicerContext) -> bytes:
        calls.append(None)
        if len(calls) > 1:
            return _wire.messaging.PublishResponse(results=[{}, {}]).SerializeToString()
        if has_detail:
            detail = {"type_url": "type.googleapis.com/semel.v1.Error", "value": _wire.error.Error(name="X").SerializeToString()}
            context.set_trailing_metadata([("grpc-status-details-bin", _wire.Status(details=[detail]).SerializeToString())])
        return context.abort(grpc.StatusCode[code], "failed")

    methods = {"Publish": grpc.unary_unary_rpc_method_handler(publish)}
    server = grpc.server(ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("semel.v1.MessagingService", methods)])
    server.add_insecure_port(address := free_address())
    server.start()
    with semel.Client(address) as client:
        for code, has_detail, keys, expected in [
            ("UNAVAILABLE", True, [None, None], "retried"),
            ("UNAVAILABLE", False, [None, None], "UnknownOutcomeError"),
            ("UNAVAILABLE", False, ["a", None], "UnknownOutcomeError"),
            ("UNAVAILABLE", False, ["a", "b"], "retried"),
            ("UNKNOWN", True, [None, None], "UnknownOutcomeError"),
            ("RESOURCE_EXHAUSTED", False, ["a", "b"], "Error"),
        ]:
            calls.clear()
            try:
                client.publish_many(semel.Record("t", 1, idempotency_key=key) for key in keys)
                outcome = "retried"
            except semel.Error as error:
                outcome = type(error).__name__
            assert (outcome, len(calls)) == (expected, 2 if expected == "retried" else 1), (code, has_detail, keys, outcome)
    server.stop(0)
