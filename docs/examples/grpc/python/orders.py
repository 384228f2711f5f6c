#!/usr/bin/env python3
"""Each order stored once and billed once, with generated stubs and the address of any broker, or of a load balancer.
../../README.md says how the stubs are made.

    semel topic create orders; semel topic create invoices
    echo order-123 | python orders.py take 127.0.0.1:9190 orders
    python orders.py bill 127.0.0.1:9190 orders invoices
"""
import queue
import sys

import grpc
from connection import OPTIONS, retry
from semel.v1.messaging_pb2 import Ack, PublishRecord, PublishRequest, SubscribeRequest, Subscription
from semel.v1.messaging_pb2_grpc import MessagingServiceStub


def take(semel: MessagingServiceStub, topic: str, order: str) -> None:
    """The idempotency key makes it safe to call this again, also after a restart."""
    record = PublishRecord(topic=topic, value=order.encode(), idempotency_key=order)
    result = semel.Publish(PublishRequest(records=[record]), timeout=10).results[0]
    print(f"{order} {'was already' if result.duplicate else 'is'} at {result.partition}/{result.offset}", flush=True)


def bill(semel: MessagingServiceStub, orders: str, invoices: str) -> None:
    """An acknowledgement and its outputs are one transaction."""
    requests: queue.SimpleQueue[SubscribeRequest | None] = queue.SimpleQueue()
    requests.put(SubscribeRequest(subscription=Subscription(group_id=f"{orders}-billing", topics=[orders])))
    try:
        for response in semel.Subscribe(iter(requests.get, None)):
            for order in response.records:
                invoice = PublishRecord(topic=invoices, value=b"invoice for " + order.value)
                requests.put(SubscribeRequest(ack=Ack(positions=[order.position], outputs=[invoice])))
    finally:
        requests.put(None)


if __name__ == "__main__":
    command, address, *topics = sys.argv[1:]
    stub = MessagingServiceStub(grpc.insecure_channel(address, OPTIONS))
    if command == "take":
        for line in sys.stdin:
            retry(take, stub, *topics, line.strip())
    else:
        retry(bill, stub, *topics)
