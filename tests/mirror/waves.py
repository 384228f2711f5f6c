"""Three teams that share topics move one by one, in a seeded order."""
import os
import random
from collections.abc import Iterator
from dataclasses import dataclass, replace

from confluent_kafka import KafkaError, TopicPartition

from tests.rig import clients
from tests.rig.cluster import Cluster
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw

from . import belongings
from .clusters import FarKafka
from .command import Mirror
from .copying import numbers


@dataclass
class Team:
    """It writes one topic. Unless it is the first, it does so with an exactly-once job that reads the topic of the team before."""

    mirror: Mirror
    supplier: "Team | None"
    home: Cluster
    # Whether both clusters have its topic, and a mirror keeps them alike.
    is_linked: bool = False
    is_copied: bool = False

    @property
    def topic(self) -> str:
        return f"{self.mirror.name}-out"

    @property
    def group(self) -> str:
        return f"{self.supplier.topic}-job" if self.supplier else ""

    @property
    def far(self) -> FarKafka | None:
        return source if isinstance(source := self.mirror.source, FarKafka) else None

    def moves(self, goes_back: bool) -> Iterator[str]:
        """Each step names itself when it is done."""
        mirror, far = self.mirror, self.far
        flags = [f"--from={mirror.source.bootstrap}", f"--topics={self.topic}", f"--replication-factor={mirror.target.replicas}"]
        if far:
            belongings.grant(far, self.topic)
            flags.append(f"--schema-registry={far.registry}")
        for is_last in [False] * goes_back + [True]:
            mirror.run("create", *flags)
            self.await_copy()
            self.is_linked = self.is_copied = True
            yield "create"
            mirror.move("cutover")
            self.home, self.is_linked = mirror.target, False
            yield "cutover"
            mirror.run("copy-back")
            self.is_linked = True
            yield "copy-back"
            if not is_last:
                mirror.move("rollback")
                self.home, self.is_linked = mirror.source, False
                yield "rollback"
                mirror.run("delete", "--delete-topics", "--yes")
                self.is_copied = False
                yield "delete"
        if far:
            belongings.tidy(far, self.topic)
            yield "tidy"

    def await_copy(self) -> None:
        """A job that has moved before its input can start only when the copy and its offsets are there."""
        source, target = self.mirror.source, self.mirror.target
        self.mirror.await_same_ends(self.topic)
        job = f"{self.topic}-job", self.topic
        until(f"the offsets in {self.topic}", lambda: clients.committed(source, *job) == clients.committed(target, *job))

    def work(self, limit: int) -> None:
        """Processes up to so many records, of those that its cluster has."""
        supplier, home = self.supplier, self.home
        if supplier is None:
            raw.produce(home, self.topic, numbers(start := len(clients.values(home, self.topic)), start + limit))
            return
        if home is self.mirror.target and not supplier.is_copied:
            return
        if supplier.is_linked:
            supplier.mirror.await_same_ends(supplier.topic)
        sender, records = clients.transactional(home, self.group), []
        with clients.consumer(home, self.group, {"auto.offset.reset": "earliest", "enable.partition.eof": True}) as member:
            member.subscribe([supplier.topic])
            while len(records) < limit:
                record = until(f"a record of {supplier.topic}", lambda: [one] if (one := member.poll(1)) is not None else None)[0]
                if record.error():
                    assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                    break
                records.append(record)
            if records:
                sender.begin_transaction()
                clients.send(sender, self.topic, [record.value().decode() for record in records])
                position = TopicPartition(supplier.topic, 0, records[-1].offset() + 1)
                sender.send_offsets_to_transaction([position], member.consumer_group_metadata(), TIMEOUT_S)
                sender.commit_transaction(TIMEOUT_S)
        until(f"the commit in {self.topic}", lambda: raw.ends(home, self.topic) == raw.ends(home, self.topic, committed=True))


def waves(mirror: Mirror) -> None:
    """Three teams with chained exactly-once jobs move in any order, and one goes back. SEMEL_WAVES=FIRST,COUNT picks the seeds."""
    first, count = map(int, os.environ.get("SEMEL_WAVES", "1,1").split(","))
    for seed in range(first, first + count):
        story(mirror, seed)


def story(mirror: Mirror, seed: int) -> None:
    chance, teams, told = random.Random(seed), list[Team](), []
    for name in ("shop", "billing", "ledger"):
        teams.append(Team(replace(mirror, name=f"waves{seed}-{name}"), teams[-1] if teams else None, mirror.source))
        clients.create(mirror.source, teams[-1].topic)
    undecided = chance.choice(teams)
    remaining = [(team, team.moves(team is undecided)) for team in teams]
    try:
        while remaining:
            for team in teams:
                if not told or chance.random() < 0.7:
                    team.work(chance.randint(1, 9))
            team, moves = entry = chance.choice(remaining)
            if step := next(moves, None):
                told.append(f"{team.mirror.name} {step}")
            else:
                remaining.remove(entry)
            if chance.random() < 0.15:
                mirror.target.restart()
                told.append("restart")
        plan = teams[0].mirror.run("plan")
        assert {team.topic for team in teams} <= {topic["name"] for topic in plan["topics"] if topic["moved"]}, plan
        assert {"name": teams[1].group, "kind": "group", "moved": True, "topics": [teams[0].topic]} in plan["applications"], plan
        assert {"name": teams[1].group, "kind": "producer", "moved": True, "topics": [teams[1].topic]} in plan["applications"], plan
        orders = clients.values(mirror.target, teams[0].topic)
        for team in teams:
            if team.supplier:
                team.work(len(orders) + 1)
            clients.check_equal(team.topic, numbers(0, len(orders)), clients.values(mirror.target, team.topic))
            team.mirror.await_same_ends(team.topic)
            team.mirror.check_records(team.topic)
            assert not team.mirror.status()["alarm"]
            team.mirror.run("delete", "--yes")
        if teams[0].far:
            belongings.check(mirror.target, [team.topic for team in teams])
        print(f"seed {seed}: {len(orders)} orders are exact after {len(told)} steps")
    except Exception as error:
        error.add_note(f"seed {seed}, after: {', '.join(told)}")
        raise
