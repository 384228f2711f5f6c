"""A team whose worker takes jobs from a named queue over HTTP, and the model of what becomes of each job.

The depot sends parcels, and its worker makes a label for each. Some jobs fail twice, are abandoned, are delayed or die; the last two
outlast the topic's retention. A backlog makes retention wait, as the worker is regularly away for longer than that.
"""
import http.client
import json
import random
import re
import urllib.error
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from confluent_kafka import KafkaError, Message, Producer

from tests.rig import CheckError
from tests.rig.cluster import Cluster
from tests.rig.net import fetch
from tests.rig.wait import TIMEOUT_S, attempts, until

from .clock import DAY_S
from .gauges import file_sizes
from .site import Site
from .tenant import STANDSTILL_S, Tenant

QUEUE, PARCELS, LABELS = "depot-labelling", "depot-parcels", "depot-labels"
DAY_MS, LEASE_MS = DAY_S * 1000, 30_000
PARCEL_DAYS, DELAY_DAYS, LABEL_DAYS = 15, 20, 60
# The days of each cycle on which parcels arrive but no worker calls, and those on which nothing happens.
CYCLE_DAYS, AWAY, IDLE = 42, range(10, 28), range(31, 38)
# One round's jobs.
KINDS = ["plain"] * 12 + ["failing", "abandoned", "delayed", "dead"] * 2
PADDING = "." * 1000
# Of the state topic, when all jobs are finished.
EMPTY_BYTES_MAX = 64 << 10


@dataclass
class Parcel:
    kind: str
    time_ms: int
    partition: int = -1
    offset: int = -1
    # The job must not be delivered before this time.
    due_ms: int = 0
    is_dead: bool = False

    @property
    def id(self) -> str:
        return f"{PARCELS}/{self.partition}/{self.offset}"


class Depot(Tenant):
    """Does nothing until it is opened, as an earlier release has no queues."""

    def __init__(self, site: Site, seed: int, last_day: int) -> None:
        super().__init__(site, "depot")
        self.random, self.last_day, self.partitions, self.is_open = random.Random(f"{seed} depot"), last_day, 2, False
        # The model, by parcel number: the unfinished jobs, and the day of each other job's label.
        self.unfinished: dict[int, Parcel] = {}
        self.labelled: dict[int, int] = {}
        # By kind: the deliveries of jobs whose records were past their retention.
        self.outlived: Counter[str] = Counter()
        for topic, days in (PARCELS, PARCEL_DAYS), (LABELS, LABEL_DAYS):
            site.semel("topic", "create", topic, "--partitions=2", "--set=segment.ms=1d", f"--set=retention.ms={days}d")
        self.deploy()

    def open(self) -> None:
        self.site.semel("queue", "create", QUEUE, f"--topic={PARCELS}", "--min-backoff=10ms", f"--lease={LEASE_MS}ms")
        self.is_open = True
        # A whole cycle must follow, with some working days before the worker goes away.
        self.must_outlive = self.last_day > CYCLE_DAYS * (1 if self.site.clock.day < AWAY.start else 2)
        self.work()

    def deploy(self) -> None:
        self.new_release()
        self.producer = Producer(self.connection() | {"enable.idempotence": True, "message.timeout.ms": STANDSTILL_S * 1000})

    def add_partition(self) -> None:
        self.partitions += 1
        self.site.semel("topic", "add-partitions", PARCELS, f"--total={self.partitions}")

    def is_in(self, days: range) -> bool:
        return self.site.clock.day % CYCLE_DAYS in days

    def pass_day(self) -> None:
        if self.is_open and self.is_in(AWAY):
            self.send(["unread"] * len(KINDS))
            if not re.search(r"metadata\.version\D+(?!31)\d\d", self.site.semel("cluster", "features")):
                # At that level the queue copies its backlog. The next step must not let retention overtake it.
                old = {parcel.id for parcel in self.older_than(PARCEL_DAYS * 2 / 3)}
                until("the queue to take the old part of its backlog", lambda: old <= self.states(self.call).keys())
        self.work()

    def work(self) -> None:
        """On a working day, sends some parcels, and returns when no job is due."""
        if self.is_open and not self.is_in(AWAY) and not self.is_in(IDLE):
            self.send(KINDS)
            if any(parcel.is_dead for parcel in self.older_than(PARCEL_DAYS + 3)):
                self.redrive()
            self.drain()

    def older_than(self, days: float) -> list[Parcel]:
        return [parcel for parcel in self.unfinished.values() if self.site.clock.now_ms() - parcel.time_ms > days * DAY_MS]

    def send(self, kinds: list[str]) -> None:
        def note(error: KafkaError | None, record: Message) -> None:
            if error:
                raise CheckError(f"the depot cannot send its parcels: {error}")
            parcel = self.unfinished[number_of(record.value().decode())]
            parcel.partition, parcel.offset = record.partition(), record.offset()

        for kind in self.random.sample(kinds, len(kinds)):
            number = len(self.unfinished) + len(self.labelled)
            parcel = self.unfinished[number] = Parcel(kind, self.site.clock.record_time_ms())
            self.producer.produce(PARCELS, f"{number}:{PADDING}", str(number), timestamp=parcel.time_ms, on_delivery=note)
        if self.producer.flush(TIMEOUT_S):
            raise CheckError("the depot cannot send its parcels: timed out")

    def call(self, path: str, body: object = None) -> Any:
        """Tries random brokers until one responds."""
        problems: list[str] = []
        for _ in attempts(lambda: f"the queue's {path}: {problems[-1]}", 0.1, STANDSTILL_S):
            try:
                return self.https(f"https://{self.random.choice(self.site.brokers).listeners['rest']}/v1/queues/{QUEUE}/{path}", body)
            except urllib.error.HTTPError as error:
                problems.append(f"{error.code} {error.read().decode()}")
                if error.code < 500 and error.code != 429:
                    raise CheckError(f"the queue's {path} has failed: {problems[-1]}") from None
            except (OSError, http.client.HTTPException) as error:
                problems.append(repr(error))

    def drain(self) -> None:
        def due() -> list[Parcel]:
            return [one for one in self.unfinished.values() if not one.is_dead and one.due_ms <= began_ms]

        began_ms, starts = self.site.clock.now_ms(), self.await_retention()
        for _ in attempts(lambda: f"the depot's jobs, such as {due()[0]}", 0, STANDSTILL_S):
            if not due():
                return
            asked_ms, request = self.site.clock.now_ms(), {"acks": [], "nacks": [], "releases": []}
            for job in self.call("receive", {"max_jobs": 100, "wait_ms": 1000})["jobs"]:
                parcel = self.unfinished.get(number_of(job["value"]))
                is_held = parcel and parcel.kind == "unread" and began_ms - parcel.time_ms > (PARCEL_DAYS + 1) * DAY_MS
                if parcel and (is_held or parcel.offset < starts.get(parcel.partition, 0)):
                    self.outlived[parcel.kind] += 1
                self.handle(job, asked_ms, request)
            if any(request.values()):
                self.settle(request)

    def await_retention(self) -> dict[int, int]:
        """Returns the partitions' first offsets, once the records that have expired are gone."""
        unread_ms = [parcel.time_ms for parcel in self.unfinished.values() if parcel.kind == "unread"]
        held_from_ms = min(unread_ms, default=self.site.clock.now_ms()) - 2 * DAY_MS
        expired, starts = [parcel for parcel in self.older_than(PARCEL_DAYS + 2) if parcel.time_ms < held_from_ms], {}
        for _ in attempts("retention to delete the old parcels", 0.2):
            if all(parcel.offset < starts.get(parcel.partition, 0) for parcel in expired):
                break
            starts = {one["partition"]: one["start"] for one in self.site.query("topic", "offsets", PARCELS)}
        return starts

    def handle(self, job: dict[str, Any], asked_ms: int, request: dict[str, list[object]]) -> None:
        """Adds the job's outcome to the Settle request and to the model."""
        clock, number, receipt = self.site.clock, number_of(job["value"]), {"receipt": job["receipt"]}
        parcel, value = self.unfinished.get(number), f"{number}:{PADDING}"
        if not parcel or parcel.is_dead or clock.now_ms() < parcel.due_ms or (job["id"], job["value"]) != (parcel.id, value):
            raise CheckError(f"the depot got the job {job['id']} for parcel {number} at {clock.now_ms()}, and its model has {parcel}")
        if parcel.kind == "failing" and job["attempt"] < 3:
            request["nacks"].append(receipt | {"error": "the printer has jammed"})
        elif parcel.kind == "abandoned" and not parcel.due_ms and clock.day < self.last_day:
            parcel.due_ms = asked_ms + LEASE_MS
        elif parcel.kind == "delayed" and not parcel.due_ms and clock.day + DELAY_DAYS < self.last_day:
            parcel.due_ms = clock.now_ms() + DELAY_DAYS * DAY_MS
            request["releases"].append(receipt | {"delay_ms": DELAY_DAYS * DAY_MS})
        elif parcel.kind == "dead":
            parcel.is_dead = True
            request["nacks"].append(receipt | {"error": "no such address", "dead": True})
        else:
            del self.unfinished[number]
            self.labelled[number] = clock.day
            label = {"topic": LABELS, "value": f"{number}:", "timestamp_ms": clock.record_time_ms()}
            request["acks"].append(receipt | {"outputs": [label]})

    def settle(self, request: dict[str, list[object]]) -> None:
        for _ in attempts("the depot's jobs to be settled", 0.1, STANDSTILL_S):
            results = self.call("settle", request)["results"]
            # A repeated request finds its own effects.
            if not (outcomes := {result["outcome"] for result in results} - {"applied", "already_finished", "lease_lost"}):
                return
            if outcomes != {"retry"}:
                raise CheckError(f"the depot cannot settle its jobs: {results}")

    def redrive(self) -> None:
        dead = [parcel for parcel in self.unfinished.values() if parcel.is_dead]
        self.check_jobs(self.call)
        self.call("redrive", {"all": True})
        for parcel in dead:
            parcel.kind, parcel.is_dead = "redriven", False

    def states(self, call: Callable[[str], Any]) -> dict[str, str]:
        """Those of the listed jobs, by id."""
        states, page = {}, call("jobs?limit=1000")
        while True:
            states |= {job["id"]: job["state"] for job in page["jobs"]}
            if not page["next_page"]:
                return states
            page = call(f"jobs?limit=1000&page={page['next_page']}")

    def check_jobs(self, call: Callable[[str], Any]) -> None:
        """The queue lists no finished job, and those that were put aside are dead or not as in the model."""
        states = self.states(call)
        for parcel in self.unfinished.values():
            state = states.pop(parcel.id, None)
            if parcel.is_dead != (state == "dead") or (parcel.due_ms and not state):
                raise CheckError(f"the depot's job is {state or 'not listed'}, and its model has {parcel}")
        if states:
            raise CheckError(f"the depot's queue has jobs that were finished: {list(states)[:5]}")

    def check(self, copy: Cluster | None = None) -> None:
        """Each finished job has one label until its retention ends, and no other has any. `copy` is a restored cluster."""
        if not self.is_open:
            return
        counts = Counter(number_of(label.value().decode()) for label in self.read(LABELS, copy and {"bootstrap.servers": copy.bootstrap}))
        for number, day in self.labelled.items():
            if counts.pop(number, 0) not in ((1,) if self.site.clock.day - day < LABEL_DAYS - 7 else (0, 1)):
                raise CheckError(f"the depot's label {number} of day {day} is missing or repeated")
        if counts:
            raise CheckError(f"the depot has labels for unfinished jobs: {list(counts)[:5]}")
        if copy:
            self.check_jobs(lambda path: json.loads(fetch(f"http://{copy.brokers[0].listeners['rest']}/v1/queues/{QUEUE}/{path}")))
        else:
            self.check_jobs(self.call)

    def state_bytes(self) -> int:
        """The size of the state topic's largest replica."""
        return max(sum(file_sizes(broker.data / f"__queue.{QUEUE}-0", ".log")) for broker in self.site.brokers)

    def finish(self) -> str:
        """Finishes all jobs, and lets the clock go on until the queue's state has shrunk. Returns a summary."""
        if not self.is_open:
            return "depot: never opened"
        self.site.clock.step(1)
        self.drain()
        self.redrive()
        self.drain()
        self.check()
        if self.unfinished:
            raise CheckError(f"the depot has jobs left, such as {next(iter(self.unfinished.values()))}")
        if self.must_outlive and (missing := {"unread", "delayed", "redriven"} - self.outlived.keys()):
            raise CheckError(f"retention has not overtaken any of the depot's jobs of the kinds {missing}")
        self.site.clock.step(2)
        until(lambda: f"the queue's state to shrink from {self.state_bytes()} bytes", lambda: self.state_bytes() <= EMPTY_BYTES_MAX)
        return f"depot: {len(self.labelled)} jobs, each with exactly one result; deliveries of expired records: {dict(self.outlived)}"


def number_of(value: str) -> int:
    return int(value.partition(":")[0])
