"""Three teams that share topics move one by one, in a seeded order."""
import os
import random
from collections.abc import Iterator
from dataclasses import replace

from tests.rig import clients
from tests.rig.wait import until

from . import belongings
from .clusters import FarKafka
from .command import Mirror
from .teams import Shop, Streams, Team


def waves(mirror: Mirror) -> None:
    """Three teams that read each other's topics move in any order, and one goes back. SEMEL_WAVES=FIRST,COUNT picks the seeds."""
    first, count = map(int, os.environ.get("SEMEL_WAVES", "1,1").split(","))
    for seed in range(first, first + count):
        story(mirror, seed)


def story(mirror: Mirror, seed: int) -> None:
    chance, told, is_far = random.Random(seed), [], isinstance(mirror.source, FarKafka)
    shop = Shop(replace(mirror, name=f"waves{seed}-shop"), mirror.source)
    billing = (Streams if is_far else Team)(replace(mirror, name=f"waves{seed}-billing"), mirror.source)
    ledger = Team(replace(mirror, name=f"waves{seed}-ledger"), mirror.source)
    billing.supplier, ledger.supplier, shop.supplier = shop, billing, ledger
    teams = [billing, ledger, shop]
    for team in teams:
        clients.create(mirror.source, team.topic)
    undecided = chance.choice(teams)
    remaining = [(team, moves(team, team is undecided)) for team in teams]
    try:
        while remaining:
            if not told or chance.random() < 0.5:
                shop.order(chance.randint(1, 9))
            for team in teams:
                if not told or chance.random() < 0.7:
                    team.work(chance.randint(1, 9))
            team, steps = entry = chance.choice(remaining)
            if step := next(steps, None):
                told.append(f"{team.mirror.name} {step}")
            else:
                remaining.remove(entry)
            if chance.random() < 0.15:
                mirror.target.restart()
                told.append("restart")
        shop.order(1)
        for team in teams:
            team.work(shop.orders + 1)
            team.check()
            team.mirror.await_same_ends(team.topic)
            team.mirror.check_records(team.topic)
            assert not team.mirror.status()["alarm"]
        check_plan(ledger)
        for team in teams:
            team.mirror.run("delete", "--yes")
        if is_far:
            belongings.check(mirror.target, [team.topic for team in teams])
        print(f"seed {seed}: {shop.orders} orders are exact after {len(told)} steps")
    except Exception as error:
        error.add_note(f"seed {seed}, after: {', '.join(told)}")
        raise


def moves(team: Team, goes_back: bool) -> Iterator[str]:
    """Each step names itself when it is done."""
    mirror, source, target = team.mirror, team.mirror.source, team.mirror.target
    flags = [f"--from={source.bootstrap}", f"--topics={team.topic}|{team.group}-totals-.*", f"--replication-factor={target.replicas}"]
    if isinstance(source, FarKafka):
        belongings.grant(source, team.topic)
        flags.append(f"--schema-registry={source.registry}")
    for is_last in [False] * goes_back + [True]:
        mirror.run("create", *flags)
        await_copy(team)
        team.is_linked = team.is_copied = True
        yield "create"
        yield from await_input(team)
        mirror.move("cutover")
        team.home, team.is_linked = target, False
        yield "cutover"
        mirror.run("copy-back")
        team.is_linked = True
        yield "copy-back"
        if not is_last:
            yield from await_input(team)
            mirror.move("rollback")
            team.home, team.is_linked = source, False
            yield "rollback"
            # The member of a stopped Streams application holds it up for a while.
            until(f"the deletion of {mirror.name}", lambda: mirror.attempt("delete", "--delete-topics", "--yes").returncode == 0, 0.5)
            team.is_copied = False
            yield "delete"
    if isinstance(source, FarKafka):
        belongings.tidy(source, team.topic)
        yield "tidy"


def await_input(team: Team) -> Iterator[str]:
    """The evidence would say that its group has read records that the other cluster lacks."""
    while team.supplier.is_copied and not team.supplier.is_linked and team.supplier.home is team.home:
        yield "waits"


def await_copy(team: Team) -> None:
    """A job that has moved before its input can start only when the copy and its offsets are there."""
    source, target, job = team.mirror.source, team.mirror.target, (f"{team.topic}-job", team.topic)
    team.mirror.await_same_ends(team.topic)
    until(f"the offsets in {team.topic}", lambda: clients.committed(source, *job) == clients.committed(target, *job))


def check_plan(team: Team) -> None:
    group = {"name": team.group, "kind": "group", "moved": True, "topics": [team.supplier.topic]}
    plan = until(f"{group} in the plan", lambda: plan if group in (plan := team.mirror.run("plan"))["applications"] else None)
    assert {team.supplier.topic, team.topic} <= {topic["name"] for topic in plan["topics"] if topic["moved"]}, plan
    assert group | {"kind": "producer", "topics": [team.topic]} in plan["applications"], plan
