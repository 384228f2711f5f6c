"""What the noisy tenant owns, and a caller that sends any request of the table."""
import queue
import re
import struct
import uuid
from contextlib import closing
from dataclasses import replace

import grpc

from tests.rig import CheckError
from tests.rig.wire.codec import Field, Message
from tests.rig.wire.connection import framed

from .apis import KAFKA, METHODS, Api
from .clients import Grpc, Kafka, decode
from .cluster import SharedCluster, until
from .shapes import LONG_NAME, PARTITIONS, Names, Shape, batch

SUBSCRIBE, PUBLISH = Api("MessagingService/Subscribe"), Api("MessagingService/Publish")
PUT_QUEUE, RECEIVE, SETTLE = (Api(f"JobService/{method}") for method in ("PutQueue", "Receive", "Settle"))
APPLIED = 1
# Reads go first and deletions last, so that each request finds what it names. The last match counts.
ORDER = ("", "^(?!.*(Describe|List|Fetch|Metadata|Inspect))", "Join", "End|Abort", "Init|Leave", r"Delete(?!d)",
         "DeleteGroup", "DeleteTopics")


def table(cluster: SharedCluster, all_versions: bool) -> list[Api]:
    """Every public gRPC method, and what ApiVersions lists: at least the newest version, and the oldest if its fields differ."""
    names = {request.key: name for name, (request, _) in KAFKA.items()}
    apis = [Api(name) for name in METHODS]
    with closing(Kafka(cluster, "noisy")) as kafka:
        for row in kafka.call(Api("ApiVersions"), {})["api_keys"]:
            name = names[row["api_key"]]
            versions = range(max(row["min_version"], KAFKA[name][0].versions[0]), row["max_version"] + 1)
            if not all_versions:
                versions = [versions[0], versions[-1]] if has_dropped(KAFKA[name][0].fields, versions[-1]) else versions[-1:]
            apis += [Api(name, version) for version in versions]
    return sorted(apis, key=lambda api: max(rank for rank, pattern in enumerate(ORDER) if re.search(pattern, api.name)))


def has_dropped(fields: tuple[Field, ...], version: int) -> bool:
    return any(field.versions[-1] < version or has_dropped(field.fields, version) for field in fields)


def errors(response: Message) -> set[str]:
    return set(re.findall(r"error_code': (-?[1-9]\d*)", str(response)))


def populate(cluster: SharedCluster) -> Names:
    """Gives short names much to describe: partitions, records, producers, a group of each type, offsets, an open transaction and jobs."""
    def call(name: str, version: int, **fields: object) -> Message:
        api, response = Api(name, version), {}
        request = Shape(api, names, kind="once").message() | fields
        try:
            until(name, lambda: response.update(kafka.call(api, request)) or not errors(response))
        except CheckError as error:
            error.add_note(str(response)[:500])
            raise
        return response

    names = Names("noisy", uuid.UUID(int=0), "noisy", "noisy")
    cluster.operator(f"topic create noisy --partitions {PARTITIONS}")
    cluster.operator("topic create noisy-dead --partitions 1")
    with closing(Kafka(cluster, "noisy")) as kafka:
        names = replace(names, topic_id=call("Metadata", 12)["topics"][0]["topic_id"])
        call("Produce", 9)
        for _ in range(30):
            producer = call("InitProducerId", 1, transactional_id=None)["producer_id"]
            call("Produce", 9, topic_data=[{"name": "noisy", "partition_data": [{"records": batch(100, producer, 0)}]}])
        for key_type in (0, 1):
            call("FindCoordinator", 1, key_type=key_type)
        for kind, version in (("Consumer", 1), ("Share", 1), ("Streams", 0)):
            for member in (names.member, "second", "third"):
                call(f"{kind}GroupHeartbeat", version, member_id=member, rack_id="r" * 200)
        topic = struct.pack(">hih5s", 0, 1, 5, b"noisy")
        member = call("JoinGroup", 3, member_id="", protocols=[{"name": "range", "metadata": topic + framed(bytes(2000))}])["member_id"]
        call("SyncGroup", 3, member_id=member, assignments=[{"member_id": member, "assignment": topic + bytes(4) + framed(bytes(2000))}])
        offsets = [{"partition_index": index, "committed_metadata": "m" * 2000} for index in range(PARTITIONS)]
        call("OffsetCommit", 8, member_id=member, topics=[{"name": "noisy", "partitions": offsets}])
        producer = call("InitProducerId", 1)
        names = replace(names, classic_member=member, producer_id=producer["producer_id"], producer_epoch=producer["producer_epoch"])
        call("AddPartitionsToTxn", 3)
        call("AddOffsetsToTxn", 3)
    with closing(Grpc(cluster, "noisy")) as client:
        client.call(PUT_QUEUE, {"queue": "noisyq", "policy": {"topics": ["noisy"]}})
        first, *others = lease(client, "noisyq", 10)
        client.call(SETTLE, {"queue": "noisyq", "nacks": [{"receipt": one, "error": "e" * 2000, "dead": 1} for one in others]})
    return replace(names, receipt=first)


def lease(client: Grpc, queue: str, count: int) -> list[str]:
    """The receipts of so many jobs."""
    receipts: list[str] = []
    while len(receipts) < count:
        jobs = client.call(RECEIVE, {"queue": queue, "max_jobs": count - len(receipts), "lease_ms": 900_000}).jobs
        assert jobs, f"{queue} has no jobs"
        receipts += [job.receipt for job in jobs]
    return receipts


class Caller:
    """Takes a refusal or a closed connection for a response, but raises TimeoutError if there is none."""

    def __init__(self, cluster: SharedCluster, user: str | None) -> None:
        self.cluster, self.user, self.grpc = cluster, user, Grpc(cluster, user)
        self.kafka: Kafka | None = None

    def send(self, shape: Shape) -> tuple[bytes, bytes]:
        """The request and its response."""
        request = shape.encode()
        if shape.api.is_grpc:
            try:
                return request, self.subscribe(shape) if shape.api == SUBSCRIBE else self.first_response(shape.api, request)
            except grpc.RpcError as error:
                assert error.code() != grpc.StatusCode.UNIMPLEMENTED, f"{shape.api} went to the wrong node"
                if error.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
                    raise TimeoutError(str(shape.api)) from None
                return request, f"{error.code().name}: {error.details()}".encode()
        kafka, self.kafka = self.kafka or Kafka(self.cluster, self.user), None
        try:
            response = kafka.exchange(request)
        except ConnectionError:
            response = b""
        if response and not shape.api.name.startswith("Sasl"):
            self.kafka = kafka
        else:
            kafka.close()
        return request, response

    def first_response(self, api: Api, request: bytes) -> bytes:
        """A stream of requests stays open until then, as its end may cancel those that wait."""
        requests = queue.SimpleQueue()
        requests.put(request)
        try:
            return next(self.grpc.start(api, iter(requests.get, None) if METHODS[api.name].client_streaming else request), b"")
        finally:
            requests.put(None)

    def subscribe(self, shape: Shape) -> bytes:
        """An acknowledgement is valid only after a subscription has delivered its record."""
        message, requests, responses = shape.message(), queue.SimpleQueue(), b""
        if shape.target and shape.target[0] != "subscription" and len(shape.names.topic) == LONG_NAME:
            # Otherwise the stream would fail before the list under test is sent.
            message["subscription"] |= {"topics": ["noisy"]}
        message["subscription"]["group_id"] += uuid.uuid4().hex[:8]
        requests.put(shape.api.encode({"subscription": message.pop("subscription") | {"max_in_flight": 10}}))
        try:
            for response in self.grpc.start(shape.api, iter(requests.get, None)):
                responses += response
                if records := decode(SUBSCRIBE, response).records:
                    if ack := message.pop("ack", None):
                        for position in ack["positions"]:
                            position.update(partition=records[0].position.partition, offset=records[0].position.offset)
                        requests.put(SUBSCRIBE.encode({"ack": ack}))
                    requests.put(None)
        finally:
            requests.put(None)
        return responses

    def close(self) -> None:
        self.grpc.close()
        if self.kafka:
            self.kafka.close()
