"""A history is a series of rounds: random steps, a cleaner pass, a check, and in every other round an event."""
import random

from tests.rig import CheckError

from . import attempts, events, reader, topics
from .model import Log
from .producer import Producer
from .servers import Servers
from .workload import Workload

STEPS_PER_ROUND, ROUNDS_OPEN = 50, 4
SHORT = [events.kill_broker, events.delete_records, events.recreate_topic, events.restore_topic, events.replace_topic]
FULL = [*SHORT * 3, events.kill_all, events.reload_coordinators, events.reload_coordinators, events.expire_transactional_ids]
INTERNAL = [Log(topics.OFFSETS), Log(topics.TRANSACTIONS)]
REMOVALS = ("superseded", "aborted", "tombstone", "expired")


def run(servers: Servers, seed: int, is_short: bool) -> list[str]:
    """Returns the lines of the report. Kafka cannot restore a topic, and creates it again instead."""
    work = Workload(servers, seed)
    schedule = list(SHORT if is_short else FULL)
    random.Random(seed).shuffle(schedule)
    if not servers.is_semel:
        schedule = [events.recreate_topic if event in (events.restore_topic, events.replace_topic) else event for event in schedule]
    for number, event in enumerate(one for planned in schedule for one in (None, planned)):
        try:
            if number % ROUNDS_OPEN == 1:
                renew_slow_transaction(work)
            for _ in range(STEPS_PER_ROUND):
                work.step()
            if event:
                if not servers.is_semel:
                    # This waits for markers. Killed between EndTxn and them, Kafka sometimes leaves the transaction open.
                    work.check()
                event(work)
            await_pass(work)
            work.check()
        except CheckError as error:
            raise CheckError(f"round {number}{f' ({event.__name__})' if event else ''}: {error}") from None
    finish(work)
    return report(work)


def renew_slow_transaction(work: Workload) -> None:
    """It holds the cleaner back in one partition, and sometimes in the topic of offsets."""
    work.end(work.slow)
    work.write(work.slow, work.draw.choice(work.logs))
    if work.draw.random() < 0.5:
        work.offsets.commit(work.slow, work.name("group", 3, 60), 0)


def await_pass(work: Workload) -> None:
    """Waits for a pass over each compacted log that no open transaction holds back. Only a write closes a segment."""
    logs = [log for log in work.logs if topics.POLICIES[log.topic] == "compact" and log.first_open() is None]
    waiting = {*map(str, logs), f"{topics.TRANSACTIONS}-0"}
    if work.offsets.log.first_open() is None:
        waiting.add(str(work.offsets.log))
    before = work.servers.passes()
    for _ in attempts(lambda: f"a cleaner pass over {waiting}"):
        for log in logs:
            work.plain.write(log, [("filler", str(log.end()))])
        work.offsets.commit(work.plain, "filler", 0)
        Producer(work.client, "filler")
        waiting.difference_update(work.servers.passes() - before)
        if not waiting:
            return


def finish(work: Workload) -> None:
    """Lets the cleaner remove every tombstone and aborted record. Then the coordinators load what is left of their topics."""
    for producer in work.producers:
        work.end(producer)
    dirty = INTERNAL + [log for log in work.logs if topics.POLICIES[log.topic] == "compact"]
    for _ in attempts(lambda: f"the removal of tombstones and aborted records from {', '.join(map(str, dirty))}"):
        await_pass(work)
        work.check()
        if not (dirty := [log for log in dirty if not is_clean(reader.read(work.client, log))]):
            break
    events.reload_coordinators(work)
    for _ in attempts(f"the removal of a record of each kind: {', '.join(REMOVALS)}"):
        work.check()
        if all(work.checker.removed[kind] for kind in REMOVALS):
            break


def is_clean(snapshot: reader.Snapshot) -> bool:
    return not snapshot.aborted and all(record.value is not None for record in snapshot.records)


def report(work: Workload) -> list[str]:
    internal = {log: reader.read(work.client, log) for log in INTERNAL}
    return [
        ", ".join(f"{count} {name}" for name, count in sorted(work.counts.items())),
        "cleaner passes: " + ", ".join(f"{count} of {name}" for name, count in sorted(work.servers.passes().items())),
        "records removed: " + ", ".join(f"{len(work.checker.removed[kind])} {kind}" for kind in REMOVALS),
        "reloaded: " + ", ".join(f"{len(one.records)} records in {one.high_watermark} offsets of {log}" for log, one in internal.items()),
    ]
