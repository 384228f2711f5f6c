"""What operators and failures do in a history, always while transactions are open."""
import random
import shutil
import signal

from tests.rig.process import stop_all

from . import attempts, topics
from .model import Log
from .servers import SETTINGS
from .workload import Workload


def kill_broker(work: Workload) -> None:
    random.Random(work.draw.random()).choice(work.servers.brokers).kill()
    work.servers.start()


def kill_all(work: Workload) -> None:
    work.servers.kill()
    work.servers.start()


def reload_coordinators(work: Workload) -> None:
    """Separate coordinators also lose their checkpoints, so that they must load their topics."""
    stop_all(work.servers.coordinators or work.servers.nodes, signal.SIGKILL)
    for node in work.servers.coordinators:
        shutil.rmtree(node.data)
    work.servers.start()


def expire_transactional_ids(work: Workload) -> None:
    """The only way to tombstones in the topic of transactions. Ids with an open transaction must stay."""
    work.servers.kill()
    work.servers.start(SETTINGS | {"transactional.id.expiration.ms": 1})
    work.producers = [producer for producer in work.producers if producer.pending]
    for _ in attempts("idle transactional ids to expire"):
        if len(work.checker.describe(work.transactional_ids)) <= len(work.producers):
            break
    kill_all(work)
    work.slow, *work.active = (producer if producer.pending else work.new_producer() for producer in [work.slow, *work.active])


def delete_records(work: Workload) -> None:
    for log in work.logs:
        if "delete" in topics.POLICIES[log.topic]:
            topics.delete_records(work.client, log, max(0, log.end() - work.draw.randrange(20)))


def recreate_topic(work: Workload) -> None:
    delete_topic(work)
    work.logs += topics.create(work.client, "recreated", 1)


def restore_topic(work: Workload) -> None:
    delete_topic(work)
    restore(work, work.draw.choice(work.deleted))


def replace_topic(work: Workload) -> None:
    """The same producers have written to both topics, some in one transaction and some in two."""
    recreate_topic(work)
    earlier = work.deleted[-1]
    withdraw(work)
    restore(work, earlier, "--replace", "--yes")
    work.check()
    # These commits must not take along the records of the producers' earlier transactions.
    for producer in work.active:
        work.counts["commits"] += bool(producer.pending)
        producer.end(commit=True)
    work.check()


def delete_topic(work: Workload) -> None:
    withdraw(work)
    topics.delete(work.client, "recreated")
    for producer in work.draw.sample(work.active, 2):
        work.end(producer)


def withdraw(work: Workload) -> None:
    """Opens transactions in the topic, and deletes it in the model."""
    log = next(log for log in work.logs if log.topic == "recreated")
    for producer in work.active:
        work.write(producer, log)
    # This waits for markers. One that raced with the deletion could arrive or not.
    work.check()
    work.logs.remove(log)
    work.deleted.append(log)


def restore(work: Workload, log: Log, *flags: str) -> None:
    work.check()
    work.servers.restore(log, *flags)
    topics.await_id(work.client, log.topic, log.topic_id)
    work.deleted.remove(log)
    work.logs.append(log)
    for producer in work.producers:
        if log in producer.pending:
            producer.barred.add(log)
