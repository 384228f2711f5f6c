"""Workers in four languages share a queue while they and the brokers are killed. librdkafka writes the orders and counts the invoices."""
import itertools
import json
import random
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import semel

from tests.rig import ROOT, clients
from tests.rig.cluster import Cluster
from tests.rig.presets import FAILOVER_SETTINGS, FAILOVER_SHAPE
from tests.rig.shapes import Separate
from tests.rig.store import Directory
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw

from .queues import WORKERS, call

SHAPE = Separate(controller_keys={**FAILOVER_SHAPE.controller_keys, "default-replication-factor": 3})
# Each language writes its invoices to the topic of its name.
LANGUAGES = [*WORKERS, "rust"]


def run_briefly(folder: Path, programs: Path) -> None:
    with Cluster(folder, SHAPE, FAILOVER_SETTINGS, programs) as cluster:
        create_queue(cluster)
        start_workers(cluster)
        with ordering(cluster, itertools.count()):
            kill_round(cluster, owner(cluster))
        count_results(cluster)


def run_with_a_restore(folder: Path, programs: Path) -> None:
    store, numbers = Directory(folder), itertools.count()
    settings, source = FAILOVER_SETTINGS | {"semel.backup.interval.ms": 1000}, f"--from={store.root.as_uri()}"
    with Cluster(folder / "lost", SHAPE, settings, programs, store=store) as lost:
        create_queue(lost)
        start_workers(lost)
        with ordering(lost, numbers):
            for number in range(4):
                kill_round(lost, owner(lost) if number == 0 else number)
            now_ms = time.time() * 1000
            until("a new cut", lambda: any(cut["time_ms"] > now_ms for cut in lost.query("backup", "list", source)))
            lost.check_running()
            lost.kill()
        lost.check_no_panic()
    cluster = Cluster(folder / "restored", SHAPE, settings, programs, store=store)
    lost.semel("backup", "restore", source, f"--to={cluster.data}", "--brokers=1,2,3", "--controllers=1")
    with cluster:
        orders, invoices = len(clients.read(cluster, "orders")), sum(len(clients.read(cluster, topic)) for topic in LANGUAGES)
        print(f"the cut has {orders} orders and {invoices} invoices")
        assert 0 < invoices < orders, "the cut must have finished and unfinished jobs"
        start_workers(cluster)
        with ordering(cluster, numbers):
            kill_round(cluster, owner(cluster))
        count_results(cluster)


def create_queue(cluster: Cluster) -> None:
    cluster.semel("topic", "create", "orders", *LANGUAGES, "--partitions=3", "--replication-factor=3")
    with semel.Client(cluster.grpc) as client:
        client.create_queue("billing", "orders", lease=2, min_backoff=0.1, max_backoff=0.5)


def start_workers(cluster: Cluster) -> None:
    rust = cluster.programs / "examples/queue_worker"
    commands = WORKERS | {"rust": [rust if rust.exists() else ROOT / "target/debug/examples/queue_worker"]}
    for language in LANGUAGES:
        cluster.add(language, *commands[language], cluster.grpc, "billing", language)


def owner(cluster: Cluster) -> int:
    with semel.Client(cluster.grpc) as client:
        return call(client, "DescribeQueues", queues=["billing"]).queues[0].broker_id


@contextmanager
def ordering(cluster: Cluster, numbers: Iterator[int]) -> Iterator[None]:
    """Keeps a backlog, but no large one, which a busy machine would take long to finish. A few orders outlast their lease."""
    producer, choices = clients.producer(cluster), random.Random(1)

    def order() -> None:
        with suppress(semel.Error):
            queue = call(client, "DescribeQueues", queues=["billing"]).queues[0]
            if queue.HasField("status") and queue.status.ready < 100:
                send()

    def send() -> None:
        for number in itertools.islice(numbers, 20):
            millis = 2500 if number % 50 == 0 else choices.randrange(300)
            producer.produce("orders", json.dumps({"order": number, "total": 80, "millis": millis}), str(number))

    with semel.Client(cluster.grpc, request_timeout=1) as client, clients.repeating(order, 0.1):
        yield
    if cluster.running_brokers():
        assert producer.flush(TIMEOUT_S) == 0
    else:
        producer.purge()


def await_progress(cluster: Cluster) -> None:
    """Until every language has written further invoices."""
    def end(topic: str) -> int:
        return sum(raw.ends(cluster, topic, committed=True))

    waiting = {topic: end(topic) for topic in LANGUAGES}

    def is_done() -> bool:
        cluster.check_running()
        for topic in [topic for topic, before in waiting.items() if end(topic) > before + 10]:
            del waiting[topic]
        return not waiting

    until(lambda: f"invoices from {list(waiting)}", is_done)


def restart_workers(cluster: Cluster) -> int:
    """Returns the number of jobs that the killed workers left running."""
    await_progress(cluster)
    for language in LANGUAGES:
        cluster.processes[language].kill()
    with semel.Client(cluster.grpc) as client:
        running: int = call(client, "DescribeQueues", queues=["billing"]).queues[0].status.running
    for language in LANGUAGES:
        cluster.processes[language].start()
    return running


def kill_round(cluster: Cluster, broker: int) -> None:
    """The workers that are killed first must recover their jobs. Their successors must outlast the broker."""
    print(until("a kill that hits running jobs", lambda: restart_workers(cluster)), "jobs lost their workers")
    await_progress(cluster)
    cluster.broker(broker).kill()
    await_progress(cluster)
    cluster.broker(broker).start()
    until("a healthy cluster", lambda: not [cause for cause in cluster.health() if "replica" in cause.name])


def count_results(cluster: Cluster) -> None:
    with semel.Client(cluster.grpc) as client:
        def is_empty() -> bool:
            cluster.check_running()
            queue = call(client, "DescribeQueues", queues=["billing"]).queues[0]
            assert not queue.status.dead, queue
            return queue.HasField("status") and queue.status.ready + queue.status.running + queue.status.delayed == 0

        until("an empty queue", is_empty)
    # An open transaction would hide what follows it.
    for topic in LANGUAGES:
        until(f"the last transaction of {topic}", lambda: raw.ends(cluster, topic, True) == raw.ends(cluster, topic))  # noqa: B023
    orders, *by_language = (Counter(json.loads(record.value)["order"] for record in clients.read(cluster, topic))
                            for topic in ["orders", *LANGUAGES])
    invoices = sum(by_language, Counter())
    print(f"{orders.total()} orders; invoices:", {language: count.total() for language, count in zip(LANGUAGES, by_language, strict=True)})
    assert invoices == orders, f"missing: {sorted(orders - invoices)}; too many: {sorted(invoices - orders)}"
    assert all(by_language), "every language must have written invoices"
    cluster.check_no_panic()
