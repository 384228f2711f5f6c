"""Named queues: their rate beside NATS JetStream's, and a queue that holds many delayed jobs. One Go program is the load of both sides."""
import functools
import os
import time
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from tests.rig import ROOT, CheckError

from ..servers import CoordinatedCluster, Semel, Server
from ..workload import programs
from . import jetstream
from .compare import Bound, Figures, Rounds, alternate

LOAD = ROOT / ".tools/bin/semel-load-queue"
WARM_UP_JOBS, LARGE_BATCH, MB = 1000, 100, 1_000_000
# A job outlives its record once it has been unfinished for five seconds.
COPIED_AFTER_S = 6
# JetStream's retention policies, by the number of servers. The first is the faster of those that sync an acknowledgement.
RETENTIONS = {1: ("workqueue", "limits"), 3: ("limits", "workqueue")}
RATE_AIMS = (Bound("semel", "jobs_per_s", 1, is_upper=False, kind="aim"),)
DELAY_BOUNDS = (Bound("delayed", "jobs_per_s", 0.9, is_upper=False, kind="aim"),
                Bound("owner", "growth_mb", 150, is_upper=True, is_ratio=False, kind="aim"),
                Bound("owner", "failover_s", 10, is_upper=True, is_ratio=False, kind="aim"))
# That of JetStream is from the source of nats-server 2.15 (processAckMsg, flushLoop, createRaftGroup), and agrees with its system calls.
DURABILITY = {
    1: ("nats-workqueue: sync_interval=always; an acknowledgement deletes its message, and that is synced first; "
        "deliveries are not",
        "nats-limits: sync_interval=always, but NOT EQUAL: acknowledgements are confirmed from memory, and synced ten times a second",
        "semel: leases and acknowledgements are synced before the response"),
    3: ("nats-limits: sync_interval=always; deliveries and acknowledgements are synced in the Raft logs of two of three servers first",
        "nats-workqueue: the same, and an acknowledged message is deleted afterwards",
        "semel: leases and acknowledgements are synced on all three in-sync replicas before the response"),
}


class Queue(NamedTuple):
    system: str
    addresses: Sequence[str]
    name: str
    flags: Sequence[str] = ()

    def run(self, command: str, **flags: object) -> Any:
        return programs.result_of(LOAD, f"-servers={','.join(self.addresses)}", f"-queue={self.name}", *self.flags,
                                  *(f"-{name}={value}" for name, value in flags.items()), self.system, command)


def create(cluster: Server, name: str, has_outputs: bool = False) -> Queue:
    topics, count = [name, f"{name}-results"] if has_outputs else [name], len(cluster.brokers)
    cluster.semel("topic", "create", *topics, "--partitions=1", f"--replication-factor={count}")
    queue = Queue("semel", [broker.grpc for broker in cluster.brokers], name, [f"-outputs={topic}" for topic in topics[1:]])
    queue.run("create")
    return queue


def three_brokers(run: Any) -> Server:
    cluster = CoordinatedCluster(run.work, "min.insync.replicas=2")
    for node in cluster.controllers:
        node.settings["default.replication.factor"] = 3
    return cluster


def check_replicas(cluster: Server, queue: Queue) -> None:
    """The stated durability depends on them."""
    (partition,) = cluster.query("topic", "describe", f"__queue.{queue.name}")[0]["partitions"]
    if len(partition["isr"]) != len(cluster.brokers):
        raise CheckError(f"the state of the queue {queue.name} is not on all brokers: {partition}")


def work(queue: Queue, servers: Server | jetstream.JetStream, **flags: object) -> Figures:
    ready, cpu_s = queue.run("describe")["ready"], servers.cpu_s()
    got = queue.run("work", **flags)
    cpu_s, after = servers.cpu_s() - cpu_s, queue.run("describe")
    if (after["ready"], after["running"]) != (ready - got["jobs"], 0):
        raise CheckError(f"{got['jobs']} of {ready} jobs were acknowledged, and the queue {queue.name} has {after}")
    return {"jobs_per_s": got["jobs"] / got["seconds"], "cpu_us_per_job": cpu_s / got["jobs"] * 1e6}


def rate_notes(run: Any, count: int) -> Iterator[str]:
    options = run.options
    yield (f"{options.queue_workers} workers, spread over the servers; a round ends after {options.queue_jobs:,} jobs or "
           f"{options.queue_seconds} s; {jetstream.version()}")
    yield from DURABILITY[count]
    yield "semel-outputs: the same, and each acknowledgement is in one transaction with a 1 KiB output"


def rate(run: Any, count: int, batch: int) -> Rounds:
    """Each variant has one backlog for all rounds."""
    def one_round(queue: Queue, jobs: int, _number: int = 0) -> Figures:
        return work(queue, cluster if queue.system == "semel" else nats, jobs=jobs, workers=options.queue_workers, batch=batch,
                    limit=f"{options.queue_seconds}s")

    options = run.options
    with Semel(run.work) if count == 1 else three_brokers(run) as cluster, jetstream.JetStream(run.work / "nats", count) as nats:
        queues = [Queue("jetstream", nats.addresses, f"nats-{retention}", [f"-retention={retention}"]) for retention in RETENTIONS[count]]
        for queue in queues:
            queue.run("create")
        queues += [create(cluster, "semel"), create(cluster, "semel-outputs", has_outputs=True)]
        for queue in queues:
            queue.run("fill", jobs=WARM_UP_JOBS + run.rounds * options.queue_jobs)
        # Only now, as a sync for each message would make filling take longer than all rounds.
        nats.restart_synced()
        for queue in queues:
            one_round(queue, WARM_UP_JOBS)
        rounds = alternate(run, {queue.name: functools.partial(one_round, queue, options.queue_jobs) for queue in queues}, 0)
        for queue in queues[2:]:
            check_replicas(cluster, queue)
        return rounds


def delay_notes(run: Any) -> Iterator[str]:
    options = run.options
    yield (f"{options.delayed_jobs:,} delayed jobs; rounds of {options.queue_jobs:,} fresh jobs, {options.queue_workers} workers, "
           f"{LARGE_BATCH} jobs to a call")
    yield "growth_mb: of the owner's anonymous memory; failover_s: from kill -9 of the owner until a Receive returns a job"
    yield "the measure fails unless the next owner has every delayed job's record, after they were deleted from the topic"


def delayed(run: Any) -> Rounds:
    def fresh_round(jobs: int) -> Figures:
        queue.run("fill", first=options.delayed_jobs, jobs=jobs)
        os.sync()
        return work(queue, cluster, jobs=jobs, **load)

    options = run.options
    load = {"workers": options.queue_workers, "batch": LARGE_BATCH}
    with three_brokers(run) as cluster:
        queue = create(cluster, "semel")
        fresh_round(WARM_UP_JOBS)
        before = [fresh_round(options.queue_jobs) for _ in range(run.rounds)]
        owner = cluster.broker(queue.run("describe")["owner"])
        memory = owner.memory("RssAnon")
        queue.run("fill", jobs=options.delayed_jobs)
        delay_s = queue.run("delay", jobs=options.delayed_jobs, **load)["seconds"]
        copied_at = time.monotonic() + COPIED_AFTER_S
        after = [fresh_round(options.queue_jobs) for _ in range(run.rounds)]
        time.sleep(max(0, copied_at - time.monotonic()))
        growth = owner.memory("RssAnon") - memory
        cluster.semel("topic", "delete-records", queue.name, "--all-partitions", "--before=latest", "--yes")
        queue.run("fill", first=options.delayed_jobs, jobs=1)
        check_replicas(cluster, queue)
        if queue.run("describe")["owner"] != owner.number:
            raise CheckError("the queue has moved to another broker during the measure")
        queue = queue._replace(addresses=[broker.grpc for broker in cluster.brokers if broker is not owner])
        killed_at_s = time.time()
        owner.kill()
        failover_s = queue.run("probe")["received_at_s"] - killed_at_s
        if lost := queue.run("check", jobs=options.delayed_jobs)["lost"]:
            raise CheckError(f"{lost} of {options.delayed_jobs} delayed jobs are lost")
        return {"before": before, "delayed": after,
                "owner": [{"growth_mb": growth / MB, "failover_s": failover_s, "delays_per_s": options.delayed_jobs / delay_s}]}
