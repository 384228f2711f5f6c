#!/usr/bin/env python3
"""Semel over gRPC from Python: write exactly once, read back, a transaction, and a reader without a group.
../../README.md says how the stubs are made.

    python example.py 127.0.0.1:9190 TOPIC

One node leads everything here. In a cluster AdminService.DescribeTopics tells which broker leads a partition: ask that one.
"""
import collections
import json
import sys

import grpc
from grpc_status import rpc_status
from semel.v1 import admin_pb2, admin_pb2_grpc, cluster_pb2, cluster_pb2_grpc, error_pb2
from semel.v1 import log_pb2, log_pb2_grpc, transactions_pb2, transactions_pb2_grpc

# Whatever passes by itself is UNAVAILABLE. Writes below are numbered, so trying again never doubles them.
RETRY = json.dumps({"methodConfig": [{"name": [{}], "retryPolicy": {
    "maxAttempts": 5, "initialBackoff": "0.1s", "maxBackoff": "2s", "backoffMultiplier": 2,
    "retryableStatusCodes": ["UNAVAILABLE"]}}]})
OPTIONS = [
    # Without keepalive, a stream waits forever for a broker that has stopped responding.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 10_000),
    ("grpc.http2.max_pings_without_data", 0),
    # Records arrive decompressed, and can exceed the default of 4 MiB.
    ("grpc.max_receive_message_length", 128 << 20),
]


def connect(address):
    return grpc.insecure_channel(address, options=[("grpc.service_config", RETRY), *OPTIONS])


class Producer:
    """Numbers its records for each partition: a broker knows the ones it has, and tells where they are."""

    def __init__(self, log, identity, transactional_id=""):
        self.log, self.identity, self.transactional_id = log, identity, transactional_id
        self.sequences = collections.Counter()

    def send(self, topic, partition, *values):
        """The offset of the first of these records."""
        request = log_pb2.ProduceRequest(
            topic=topic, partition=partition, transactional_id=self.transactional_id,
            records=log_pb2.Records(records=[log_pb2.Record(value=value.encode()) for value in values]),
            idempotence=log_pb2.Idempotence(
                producer_id=self.identity.producer_id, producer_epoch=self.identity.producer_epoch,
                base_sequence=self.sequences[topic, partition]))
        offset = self.log.Produce(request).base_offset
        self.sequences[topic, partition] += len(values)
        return offset


def read(log, topic, partition, offset, **until):
    """Committed records from an offset on. Whoever keeps the next offset needs no group; the stream never ends unless asked."""
    request = log_pb2.FetchRequest(
        topic=topic, partition=partition, offset=offset, isolation=log_pb2.ISOLATION_READ_COMMITTED, **until)
    for answer in log.Fetch(request):
        yield from answer.records.records


def transact(log, channel, transactional_id, topic):
    """One transaction that is taken back, and one that counts."""
    key = cluster_pb2.FindCoordinatorRequest(type=cluster_pb2.COORDINATOR_TYPE_TRANSACTION, key=transactional_id)
    address = cluster_pb2_grpc.ClusterServiceStub(channel).FindCoordinator(key).grpc_addresses[0]
    with connect(address) as coordinator:
        transactions = transactions_pb2_grpc.TransactionServiceStub(coordinator)
        # Fences whoever had this id before, and ends what that one left open.
        start = transactions_pb2.InitRequest(transactional_id=transactional_id)
        identity = transactions.Init(start).producer
        for value, commit in [("mistake", False), ("refunded", True)]:
            Producer(log, identity, transactional_id).send(topic, 0, value)
            end = transactions_pb2.EndRequest(transactional_id=transactional_id, producer=identity, commit=commit)
            identity = transactions.End(end).producer  # the next transaction's


def main(address, topic):
    with connect(address) as channel:
        log = log_pb2_grpc.LogServiceStub(channel)
        new = admin_pb2.CreateTopicsRequest(topics=[admin_pb2.NewTopic(name=topic, partitions=1)])
        admin_pb2_grpc.AdminServiceStub(channel).CreateTopics(new)

        producer = Producer(log, log.InitProducer(log_pb2.InitProducerRequest()))
        first = producer.send(topic, 0, "paid", "shipped")
        producer.sequences.clear()  # as if the answer had been lost
        print(f"written at {first}, and at {producer.send(topic, 0, 'paid', 'shipped')} when sent again")
        values = [record.value.decode() for record in read(log, topic, 0, first, end_offset=first + 2)]
        print("read back:", *values)

        transact(log, channel, f"{topic}-writer", topic)
        for record in read(log, topic, 0, 0):
            print(f"counts: {record.value.decode()}")
            if record.value == b"refunded":
                break

        try:
            next(read(log, f"no-{topic}", 0, 0))
        except grpc.RpcError as error:
            detail = error_pb2.Error()
            rpc_status.from_call(error).details[0].Unpack(detail)
            print("refused:", detail.name)


if __name__ == "__main__":
    main(*sys.argv[1:])
