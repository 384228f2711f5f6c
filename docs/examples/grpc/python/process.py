#!/usr/bin/env python3
"""The deprecated Process call. For a new application, use the `semel` package: see docs/how-to/work-queue.md.

Bills orders in a thread pool. Each order gets exactly one invoice or one dead-letter record.
../../README.md says how the stubs are made.

    semel topic create orders invoices orders.dead
    echo 250 | semel produce orders
    python process.py 127.0.0.1:9190 orders invoices
"""
import logging
import queue
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
from connection import OPTIONS, retry
from semel.queue.v1.queue_pb2 import Delivery, DeliveryAck, DeliveryExtension, DeliveryNack, ProcessRequest, QueueSubscription
from semel.queue.v1.queue_pb2_grpc import QueueServiceStub
from semel.v1.messaging_pb2 import PublishRecord, ReceivedRecord

THREADS, ACK_TIMEOUT_S = 8, 10


def bill(order: ReceivedRecord) -> bytes:
    """Replace this with your own work, and give that a timeout. Here, an order's value is the milliseconds that it takes."""
    time.sleep(int(order.value) / 1000)
    return b"invoice for " + order.key


def process(semel: QueueServiceStub, pool: ThreadPoolExecutor, orders: str, invoices: str) -> None:
    """Runs one stream. If it fails, the next stream receives the uncommitted orders again."""
    requests: queue.SimpleQueue[ProcessRequest | None] = queue.SimpleQueue()
    unanswered: set[int] = set()
    ended = threading.Event()

    def handle(delivery: Delivery) -> None:
        if ended.is_set():
            return
        logging.info("billing %s, attempt %d", delivery.record.key.decode(errors="replace"), delivery.delivery_count)
        try:
            invoice = PublishRecord(topic=invoices, value=bill(delivery.record))
            answer = ProcessRequest(acks=[DeliveryAck(id=delivery.id, outputs=[invoice])])
        except Exception as error:
            answer = ProcessRequest(nacks=[DeliveryNack(id=delivery.id, error=repr(error))])
        unanswered.remove(delivery.id)
        requests.put(answer)

    def extend() -> None:
        while not ended.wait(ACK_TIMEOUT_S / 3):
            if extensions := [DeliveryExtension(id=delivery_id) for delivery_id in unanswered.copy()]:
                requests.put(ProcessRequest(extensions=extensions))

    subscription = QueueSubscription(group_id=f"{orders}-workers", topics=[orders], dead_letter_topic=f"{orders}.dead",
                                     max_in_flight=THREADS, ack_timeout_ms=ACK_TIMEOUT_S * 1000)
    requests.put(ProcessRequest(subscription=subscription))
    threading.Thread(target=extend).start()
    try:
        for response in semel.Process(iter(requests.get, None)):
            for delivery in response.deliveries:
                unanswered.add(delivery.id)
                pool.submit(handle, delivery)
            for rejection in response.rejections:
                logging.warning("delivery %d: %s", rejection.id, rejection.message)
    finally:
        ended.set()
        requests.put(None)


if __name__ == "__main__":
    logging.basicConfig(stream=sys.stdout, level=logging.INFO, format="%(message)s")
    address, *topics = sys.argv[1:]
    retry(process, QueueServiceStub(grpc.insecure_channel(address, OPTIONS)), ThreadPoolExecutor(THREADS), *topics)
