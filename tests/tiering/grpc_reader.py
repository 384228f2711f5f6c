"""Prints a topic's first committed records as lines of JSON. It runs in the environment of `scripts/tools pythongrpc`.

  grpc_reader.py fetch|subscribe ADDRESS TOPIC COUNT
"""
import itertools
import json
import queue
import sys
from collections.abc import Iterator

import grpc
from semel.v1 import log_pb2, log_pb2_grpc, messaging_pb2, messaging_pb2_grpc

Records = Iterator[tuple[int, int, bytes]]


def fetch(channel: grpc.Channel, topic: str) -> Records:
    request = log_pb2.FetchRequest(topic=topic, offset=0, isolation=log_pb2.ISOLATION_READ_COMMITTED)
    for response in log_pb2_grpc.LogServiceStub(channel).Fetch(request):
        yield from ((one.offset, one.timestamp_ms, one.value) for one in response.records.records)


def subscribe(channel: grpc.Channel, topic: str) -> Records:
    requests = queue.SimpleQueue()
    requests.put(messaging_pb2.SubscribeRequest(subscription={"group_id": f"{topic}-subscribe", "topics": [topic], "max_in_flight": 100}))
    for response in messaging_pb2_grpc.MessagingServiceStub(channel).Subscribe(iter(requests.get, None)):
        yield from ((one.position.offset, one.timestamp_ms, one.value) for one in response.records)


def main(call: str, address: str, topic: str, count: str) -> None:
    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        records = {"fetch": fetch, "subscribe": subscribe}[call](channel, topic)
        for offset, timestamp, value in itertools.islice(records, int(count)):
            print(json.dumps([offset, timestamp, value.decode()]))


if __name__ == "__main__":
    main(*sys.argv[1:])
