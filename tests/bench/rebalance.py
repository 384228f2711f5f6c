"""How long real consumers take to share a topic anew: librdkafka's, with their default settings. Run by the Python that has them:

    rebalance.py BOOTSTRAP TOPIC PARTITIONS eager|cooperative|consumer
"""
import json
import random
import sys
import threading
import time

from confluent_kafka import Consumer

MEMBERS = 10
LIMIT_S = 120
PROTOCOLS = {
    "eager": {"partition.assignment.strategy": "range"},
    "cooperative": {"partition.assignment.strategy": "cooperative-sticky"},
    "consumer": {"group.protocol": "consumer"},
}


def main(bootstrap, topic, partitions, protocol):
    owned, changed, stop = {}, threading.Condition(), threading.Event()

    def member(number):
        def count(sign):
            def told(_, partitions):
                with changed:
                    owned[number] = owned.get(number, 0) + sign * len(partitions)
                    changed.notify_all()
            return told

        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "log_level": 2, **PROTOCOLS[protocol]})
        consumer.subscribe([topic], on_assign=count(1), on_revoke=count(-1))
        while not stop.is_set():
            consumer.poll(0.5)
        consumer.close()

    def add(numbers):
        """Seconds until all have their even share."""
        began, total = time.monotonic(), numbers.stop
        for number in numbers:
            threads.append(threading.Thread(target=member, args=(number,), daemon=True))
            threads[-1].start()
        with changed:
            if not changed.wait_for(lambda: len(owned) == total and sum(owned.values()) == partitions
                                    and max(owned.values()) - min(owned.values()) <= 1, LIMIT_S):
                raise SystemExit(f"no even shares after {LIMIT_S} s: {owned}")
        return time.monotonic() - began

    threads = []
    formed = add(range(MEMBERS))
    # The newcomer comes to a group at rest, anywhere between two of its heartbeats (3 s apart, or 5 s by KIP-848).
    time.sleep(5 + random.uniform(0, 5 if protocol == "consumer" else 3))
    joined = add(range(MEMBERS, MEMBERS + 1))
    stop.set()
    for thread in threads:
        thread.join(LIMIT_S)
    print(json.dumps({"formed_s": formed, "joined_s": joined}))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4])
