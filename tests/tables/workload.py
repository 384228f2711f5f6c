"""What applications do in a history: puts, deletes, offset commits and transactions, drawn from a seed."""
import random
from collections import Counter

from . import offsets, topics
from .checks import Checker
from .model import Log
from .producer import Producer
from .servers import Servers, TableClient


class Workload:
    def __init__(self, servers: Servers, seed: int) -> None:
        self.servers, self.draw, self.client = servers, random.Random(seed), TableClient(servers)
        self.checker = Checker(self.client)
        self.counts: Counter[str] = Counter()
        self.logs = [log for name in topics.POLICIES for log in topics.create(self.client, name, 2 if name == "table" else 1)]
        self.deleted: list[Log] = []
        self.offsets = offsets.Offsets(self.client)
        # Every id that was ever used, and the producers of those that have not expired.
        self.transactional_ids: list[str] = []
        self.producers: list[Producer] = []
        self.plain = Producer(self.client)
        self.active = [self.new_producer() for _ in range(4)]
        # The history keeps its transactions open for several rounds.
        self.slow = self.new_producer()

    def new_producer(self) -> Producer:
        number = len(self.transactional_ids)
        self.transactional_ids.append(f"producer-{number}")
        self.producers.append(Producer(self.client, self.transactional_ids[-1], is_v2=number % 2 == 1))
        return self.producers[-1]

    def step(self) -> None:
        self.counts["steps"] += 1
        draw = self.draw
        producer, log = draw.choice([self.plain, *self.active]), draw.choice(self.logs)
        group, partition = self.name("group", 3, 60), draw.randrange(offsets.PARTITIONS)
        weights = {"write": 50, "end": 24, "commit offset": 16, "delete offset": 4, "delete group": 2, "restart": 3, "retire": 1}
        match draw.choices(list(weights), list(weights.values()))[0]:
            case "write":
                self.write(producer, log)
            case "end":
                self.end(producer)
            case "commit offset":
                self.offsets.commit(producer, group, partition)
            # Kafka also deletes an offset that is pending in a transaction, and Semel lets it commit.
            case "delete offset" if not self.offsets.is_pending(group, partition):
                self.offsets.delete(group, partition)
            case "delete group":
                self.offsets.delete_group(group)
            case "restart":
                self.counts["aborts"] += bool(producer.pending)
                producer.restart()
            case "retire":
                self.end(self.active.pop(0))
                self.active.append(self.new_producer())

    def name(self, prefix: str, choices: int, steps_per_name: int) -> str:
        """From a window that moves on, so that no later write hides a key that has wrongly come back."""
        return f"{prefix}-{self.counts['steps'] // steps_per_name + self.draw.randrange(choices)}"

    def write(self, producer: Producer, log: Log) -> None:
        pairs = [(self.name("key", 20, 10), None if self.draw.random() < 0.4 else f"{self.draw.getrandbits(32):x}")
                 for _ in range(self.draw.randint(1, 6))]
        codec = self.draw.choice(["none", "gzip"])
        if log not in producer.barred:
            producer.write(log, pairs, codec)
            self.counts["records"] += len(pairs)

    def end(self, producer: Producer) -> None:
        commit = self.draw.random() < 0.65
        self.counts["commits" if commit else "aborts"] += bool(producer.pending)
        producer.end(commit)

    def check(self) -> None:
        self.checker.check_transactional_ids(self.producers, self.transactional_ids)
        self.offsets.check()
        for log in self.logs:
            self.checker.check_log(log)
        self.counts["checks"] += 1
