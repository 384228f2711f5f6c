"""The outages. Each is left in place while the load must go on, and returns its figures."""
import itertools
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial

from tests.rig import CheckError
from tests.rig.wait import until, wait_for

from .hosts import HOSTS, Hosts
from .load import TOPIC, Load

Figures = dict[str, object]
# Long enough for every timeout of the servers to have had its effect.
FAULT_S = 20
# A client that has not committed by then stands still.
STALL_S = 100
# How full the machine's own disk is does not matter here.
PROMPT_REPAIR: dict[str, object] = {"semel.auto.reassign.delay.ms": 15_000, "semel.auto.reassign.disk.percent": 100}
CONTROLLERS = ("active", "standby", "standby-2")
BROKERS = tuple(f"broker-{host}" for host in HOSTS)
COORDINATORS = tuple(f"{kind}-coordinator-{host}" for kind in ("transaction", "group") for host in (1, 2))


@dataclass(frozen=True)
class Case:
    name: str
    run: Callable[[Hosts, Load], Figures]
    has_kafka_form: bool = True
    brokers: int = 3
    settings: dict[str, object] = field(default_factory=dict)


def outlast(load: Load, since: float) -> Figures:
    """Waits until the fault has lasted, and every producer commits."""
    settled = max(since + FAULT_S / 2, time.time())
    if not wait_for(lambda: time.time() > since + FAULT_S and load.flows(settled), STALL_S, 0.5, 0.5):
        raise CheckError(f"clients stand still: {load.pauses(since)}")
    return {**{f"{client} pause s": round(seconds, 1) for client, seconds in load.pauses(since).items()}, "errors": load.errors()}


def isolations(hosts: Hosts) -> int:
    return sum(node.log.read_text().count("node isolated") for node in hosts.controllers)


def link(dialler: str, listener: str, hosts: Hosts, load: Load) -> Figures:
    with hosts.cut((hosts.named(dialler), hosts.named(listener))):
        figures = outlast(load, time.time())
        return figures | ({} if hosts.is_kafka else {"health": sorted({cause.name for cause in hosts.health()})})


def split(host: int, hosts: Hosts, load: Load) -> Figures:
    """One host is cut off from the others. The clients reach all three."""
    pairs = itertools.permutations(hosts.nodes, 2)
    with hosts.cut(*((one, other) for one, other in pairs if (one.number == host) != (other.number == host))):
        return outlast(load, time.time())


def slow(seconds: float, controller: str, others: int, hosts: Hosts, load: Load) -> Figures:
    """A round trip takes so long between the host of `controller` and so many others. The clients' links are fast."""
    host = 1 if hosts.is_kafka else hosts.named(controller).number
    far = [other for other in HOSTS if other != host][:others]
    pairs = [pair for other in far for pair in itertools.product(hosts.on(host), hosts.on(other))]
    with hosts.slow(seconds, *pairs, *((other, one) for one, other in pairs)):
        figures = outlast(load, time.time())
        # Slow commits would count as a flow, so the cluster must also be as fast as without the link.
        if not hosts.is_kafka and not wait_for(lambda: max(load.pauses(time.time() - 5).values()) < 2, STALL_S, 1, 1):
            raise CheckError(f"clients stay slow: {load.pauses(time.time() - 20)}")
        return figures


def power_cut(first: int, second: int, hosts: Hosts, load: Load) -> Figures:
    """The pause counts from the start of the second host."""
    hosts.cut_power()
    for node in hosts.on(first):
        node.spawn()
    time.sleep(5)
    since = time.time()
    for node in hosts.on(second):
        node.spawn()
    return outlast(load, since)


def freeze(host: int, hosts: Hosts, load: Load) -> Figures:
    with ExitStack() as stack:
        for node in hosts.on(host):
            stack.enter_context(node.frozen())
        since = time.time()
        if hosts.is_kafka:
            return outlast(load, since)
        # The clients' pauses are mostly their own timeouts, one after the other.
        until("an isolation", lambda: isolations(hosts), 0.1)
        return {"isolated after s": round(time.time() - since, 1)} | outlast(load, since)


def recovery(hosts: Hosts, load: Load) -> Figures:
    """The metadata is recovered from the active controller's directory, so nothing is lost."""
    since, active = time.time(), hosts.named("active")
    for node in hosts.controllers:
        node.kill()
    active.set_quorum()
    subprocess.run([*map(str, active.command()), "--recover", "--accept-loss"], env=active.environment, capture_output=True, check=True)
    active.spawn()
    return outlast(load, since)


def flapping(hosts: Hosts, load: Load) -> Figures:
    """For ten minutes, a link is broken half of the time."""
    since = time.time()
    while time.time() < since + 600:
        with hosts.cut((hosts.broker(1), hosts.broker(2))):
            time.sleep(8)
        time.sleep(8)
    if isolations(hosts) > 5:
        raise CheckError(f"{isolations(hosts)} isolations")
    return outlast(load, since) | {"isolations": isolations(hosts)}


def overload(hosts: Hosts, load: Load) -> Figures:
    """Sixteen busy processes for each core, for a minute."""
    since, cores = time.time(), int(subprocess.check_output(["nproc"]))
    hogs = [hosts.add(f"busy-{number}", "sh", "-c", "while :; do :; done") for number in range(16 * cores)]
    time.sleep(60)
    for hog in hogs:
        hog.kill()
    if isolations(hosts):
        raise CheckError(f"{isolations(hosts)} isolations")
    return outlast(load, since) | {"isolations": 0}


def broker_lost(hosts: Hosts, load: Load) -> Figures:
    """A fourth broker is killed, beside a topic of 1 GB. The p99 is compared from the first move to the last."""
    def status() -> str:
        return str(hosts.query("auto-reassign", "status")["state"])

    def is_whole() -> bool:
        topics = hosts.query("topic", "describe", TOPIC, "filled", "__consumer_offsets", "__transaction_state")
        return all(len(one["isr"]) == len(one["replicas"]) == 3 for topic in topics for one in topic["partitions"])

    hosts.semel("topic", "create", "filled", "--partitions=8")
    hosts.semel("bench", "produce", "filled", "--records=10000", "--record-size=100000")
    began = time.time()
    time.sleep(30)
    killed = time.time()
    hosts.broker(4).kill()
    until("the first move", lambda: status() == "moving", 1)
    moving = time.time()
    until("three replicas in sync", lambda: status() == "idle" and is_whole(), 2, 600)
    whole = time.time()
    figures = outlast(load, killed)
    if status() != "idle":
        raise CheckError("moves go on after the repair")
    usual, during = load.p99_ms(began, killed), load.p99_ms(moving, whole)
    return figures | {"repair s": round(whole - moving)} | {f"{one} p99 ms": f"{usual[one]:.0f} -> {during[one]:.0f}" for one in usual}


def kind_of(name: str) -> str:
    return name.rstrip("-123")


def all_cases() -> list[Case]:
    pairs = itertools.permutations(CONTROLLERS + BROKERS + COORDINATORS, 2)
    # Controllers connect only to each other.
    links = [(one, other) for one, other in pairs if one not in CONTROLLERS or other in CONTROLLERS]
    return [
        *(Case(f"link/{kind_of(one)}>{kind_of(other)}/{one}>{other}", partial(link, one, other), one in BROKERS and other in BROKERS)
          for one, other in links),
        *(Case(f"split/{host}", partial(split, host)) for host in HOSTS),
        *(Case(f"slow-{kind}/{controller},{seconds}s", partial(slow, seconds, controller, others), controller == "active")
          for kind, others in [("link", 1), ("host", 2)] for controller in ("active", "standby") for seconds in (0.7, 2, 5)),
        *(Case(f"power-cut/{first},{second}", partial(power_cut, first, second)) for first, second in itertools.permutations(HOSTS, 2)),
        *(Case(f"freeze/{host}", partial(freeze, host)) for host in HOSTS),
        Case("recovery/metadata", recovery, has_kafka_form=False),
        Case("overload/cpu", overload, has_kafka_form=False),
        Case("flapping/link", flapping, has_kafka_form=False),
        Case("broker-lost/4", broker_lost, has_kafka_form=False, brokers=4, settings=PROMPT_REPAIR),
    ]
