"""A mirror of Apache Kafka: its copy rate beside MirrorMaker 2's, and how long a cutover keeps writers waiting."""
import functools
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from tests.rig import ROOT, binary, jvm, wait
from tests.rig.process import Process
from tests.rig.wire import batches, raw
from tests.rig.wire.codec import Message

from ..servers import Kafka, Semel, Server
from ..workload import programs
from .compare import Figures, Rounds, alternate

RAW = binary("raw-load")
MB = 1_000_000
TOPIC = "records"
COPY_PARTITIONS, CUTOVER_PARTITIONS = 8, 1000
CUTOVER_SIZES = {"50 MB": 50 * MB, "1 GB": 1000 * MB}
WARM_ROUNDS = 2
# That of the load program's records. A much later one would roll every segment.
TIMESTAMP_MS = 1_760_000_000_000


class MirrorMaker(Process):
    """At least once, with large batches, a task for each core, and no work besides records."""

    def __init__(self, work: Path, source: Server, target: Server) -> None:
        # It is suspended between its rounds, and must not time out.
        cluster = {"session.timeout.ms": 600_000, "rebalance.timeout.ms": 600_000, "offset.storage.partitions": 1,
                   **{f"{client}request.timeout.ms": 700_000 for client in ("", "consumer.", "producer.")},
                   **{f"{topic}.storage.replication.factor": 1 for topic in ("config", "offset", "status")}}
        producer = {"batch.size": 512 << 10, "linger.ms": 20, "buffer.memory": 64 << 20, "max.request.size": 4 << 20,
                    "send.buffer.bytes": -1, "enable.idempotence": "true", "max.in.flight.requests.per.connection": 5}
        consumer = {"max.poll.records": 5000, "receive.buffer.bytes": -1}
        unused = ("emit.heartbeats", "emit.checkpoints", "emit.offset-syncs", "sync.topic.acls")
        properties = {
            "clusters": "a,b", "a.bootstrap.servers": source.address, "b.bootstrap.servers": target.address, "a->b.enabled": "true",
            "topics": TOPIC, "replication.factor": 1, "tasks.max": os.cpu_count(), "plugin.discovery": "service_load",
            **{f"{name}.enabled": "false" for name in unused},
            **{f"{side}.{name}": value for side in "ab" for name, value in cluster.items()},
            **{f"a.consumer.{name}": value for name, value in consumer.items()},
            **{f"b.producer.{name}": value for name, value in producer.items()},
        }
        command = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC", "-Dorg.slf4j.simpleLogger.logFile=System.out",
                   "-cp", f"{ROOT}/.tools/mirrormaker/libs/*", "org.apache.kafka.connect.mirror.MirrorMaker",
                   jvm.properties(work / "mm2.properties", properties)]
        super().__init__(work / "mirrormaker.log", command, "Source task finished initialization")


def copy_rate(run: Any, record: int, size: int) -> Rounds:
    """In each round both copy the same backlog from one Kafka into one Semel, while the other one stands still."""
    subprocess.run([ROOT / "scripts/tools", "java", "mirrormaker"], check=True)
    source, target = Kafka(run.work), Semel(run.work)

    @functools.cache
    def backlog(_number: int) -> tuple[int, int]:
        return fill(source, COPY_PARTITIONS, record, size), total_end(source, TOPIC, COPY_PARTITIONS)

    def timed(number: int, resume: Callable[[], object], topic: str, is_done: Callable[[], bool]) -> Figures:
        written, end = backlog(number)
        cpu_s, start = target.cpu_s() + maker.cpu_s(), time.monotonic()
        resume()
        copied = until(f"the copy in {topic}", lambda: total_end(target, topic, COPY_PARTITIONS) >= end, 0.02)
        done = until("the comparison", is_done, 0.05)
        return {"mb_per_s": written / MB / (copied - start), "done_mb_per_s": written / MB / (done - start),
                "cpu_s_per_gb": (target.cpu_s() + maker.cpu_s() - cpu_s) / (written / 1e9)}

    def by_mirrormaker(number: int) -> Figures:
        figures = timed(number, lambda: maker.send(signal.SIGCONT), f"a.{TOPIC}", lambda: True)
        maker.send(signal.SIGSTOP)
        return figures

    def by_mirror(number: int) -> Figures:
        figures = timed(number, lambda: mirror(target, "resume"), TOPIC, lambda: compared(target) == backlog(number)[1])
        mirror(target, "pause")
        return figures

    with source, target:
        create(source, COPY_PARTITIONS)
        mirror(target, "create", "--from", source.address, "--topics", TOPIC)
        maker = MirrorMaker(run.work, source, target)
        with maker:
            for number in range(-WARM_ROUNDS, 0):
                by_mirrormaker(number)
                by_mirror(number)
            return alternate(run, {"mirrormaker": by_mirrormaker, "mirror": by_mirror}, 2 * size)


def cutover_wait(run: Any) -> Rounds:
    subprocess.run([ROOT / "scripts/tools", "java"], check=True)
    source, rounds, written = Kafka(run.work), {}, 0
    with source:
        create(source, CUTOVER_PARTITIONS)
        for name, size in CUTOVER_SIZES.items():
            written += fill(source, CUTOVER_PARTITIONS, 1024, size - written)
            until("a group's commit", lambda: commit(source), 0.2)
            rounds[name] = [cutover_round(source, Semel(run.work)) for _ in range(run.rounds)]
    return rounds


def cutover_round(source: Server, target: Semel) -> Figures:
    """A writer to every partition stops, runs the cutover with its defaults, and goes on at Semel."""
    every = set(range(CUTOVER_PARTITIONS))
    waiting = set(every)

    def acknowledged() -> int:
        waiting.difference_update(write(target, waiting))
        return len(every - waiting)

    with target:
        mirror(target, "create", "--from", source.address, "--topics", TOPIC)
        end = total_end(source, TOPIC, CUTOVER_PARTITIONS)
        until("the comparison", lambda: compared(target) == end, 0.5)
        os.sync()
        for _ in range(4):
            time.sleep(0.25)
            if write(source, every) != every:
                raise RuntimeError("the source has refused a write")
        last = time.monotonic()
        mirror(target, "cutover")
        first = until("the first write", lambda: acknowledged() > 0, 0.01)
        complete = until("a write to every partition", lambda: not waiting or acknowledged() == len(every), 0.01)
        if total_end(target, TOPIC, len(every)) != total_end(source, TOPIC, len(every)) + len(every):
            raise RuntimeError("the offsets at Semel do not continue the source's")
        return {"first_write_s": first - last, "all_written_s": complete - last}


def until(what: str, condition: Callable[[], bool], pause_s: float) -> float:
    """Returns the time at which the condition held."""
    wait.until(what, condition, pause_s, programs.TIMEOUT_S)
    return time.monotonic()


def mirror(target: Semel, verb: str, *flags: object) -> Any:
    return target.query("mirror", verb, "bench", *flags)


def compared(target: Semel) -> int:
    topics = mirror(target, "describe", "--partitions")["topics"]
    return sum(partition["compared_offset"] for topic in topics for partition in topic["partitions"])


def create(source: Server, partitions: int) -> None:
    topic = {"Name": TOPIC, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": [{"Name": "retention.ms", "Value": "-1"}]}
    call(source, "CreateTopics", 4, {"Topics": [topic]})
    until("the source's leaders", lambda: total_end(source, TOPIC, partitions) == 0, 1)


def fill(source: Server, partitions: int, record: int, size: int) -> int:
    """Writes batches of 16 KB, the default of Kafka's producer. Returns their bytes."""
    # The load program first writes one batch to each partition, which it does not count.
    got = programs.result_of(RAW, "produce", source.address, TOPIC, "--partitions", partitions, "--per-request", 8, "--record", record,
                             "--batch", 16_384, "--bytes", size - partitions * 16_384)
    os.sync()
    return int(got["bytes"] + partitions * got["batch_bytes"])


def call(server: Server, api: str, version: int, request: Message) -> Message:
    return raw.call(server.address, api, version, request, programs.TIMEOUT_S)


def total_end(server: Server, topic: str, partitions: int) -> int:
    """A partition without a leader counts as -1."""
    wanted = [{"PartitionIndex": index, "Timestamp": -1} for index in range(partitions)]
    response = call(server, "ListOffsets", 5, {"ReplicaId": -1, "Topics": [{"Name": topic, "Partitions": wanted}]})
    return sum(partition["Offset"] for partition in response["Topics"][0]["Partitions"])


def write(server: Server, partitions: Iterable[int]) -> set[int]:
    """Sends one record to each, and returns those that have acknowledged it."""
    batch = batches.encode(batches.Batch((batches.Record(None, bytes(100), 0),)), TIMESTAMP_MS, -1, -1, -1)
    data = [{"Index": index, "Records": batch} for index in partitions]
    response = call(server, "Produce", 8, {"Acks": -1, "TimeoutMs": 30_000, "TopicData": [{"Name": TOPIC, "PartitionData": data}]})
    return {partition["Index"] for partition in response["Responses"][0]["PartitionResponses"] if not partition["ErrorCode"]}


def commit(source: Server) -> bool:
    call(source, "FindCoordinator", 2, {"Key": "readers"})
    offsets = [{"PartitionIndex": index, "CommittedOffset": 1} for index in range(CUTOVER_PARTITIONS)]
    response = call(source, "OffsetCommit", 7, {"GroupId": "readers", "Topics": [{"Name": TOPIC, "Partitions": offsets}]})
    return not any(partition["ErrorCode"] for partition in response["Topics"][0]["Partitions"])
