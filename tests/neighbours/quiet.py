"""The well-behaved tenant. Each of its activities runs in a thread, and ends at its first error."""
import json
import queue
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import count

from confluent_kafka import Consumer, Producer, TopicPartition

from .apis import Api
from .clients import Console, Grpc, Kafka, Rest, decode
from .cluster import MECHANISM, PASSWORD, TIMEOUT_S, SharedCluster, until
from .shapes import Names
from .tenant import APPLIED, PUBLISH, PUT_QUEUE, RECEIVE, SETTLE, SUBSCRIBE

TOPICS = ["quiet", "quiet-copies", "quiet-messages", "quiet-task-results", "quiet-tasks"]


class Quiet:
    def __init__(self, cluster: SharedCluster) -> None:
        self.cluster, self.stopping = cluster, threading.Event()
        self.errors: list[str] = []
        # That of its latest task.
        self.receipt = ""
        cluster.operator(f"topic create {' '.join(TOPICS)} --partitions 1")
        activities = (self.transactions, self.messages, self.tasks, self.connections, self.console)
        self.rounds = {activity.__name__: 0 for activity in activities}
        self.threads = [threading.Thread(target=self.repeat, args=[activity], daemon=True) for activity in activities]
        for thread in self.threads:
            thread.start()

    def repeat(self, activity: Callable[[], Iterator[None]]) -> None:
        try:
            for _ in activity():
                self.rounds[activity.__name__] += 1
                if self.stopping.wait(0.02 if activity == self.transactions else 0.2):
                    break
        except Exception as error:
            self.errors.append(f"{activity.__name__}: {error!r}")

    def await_rounds(self, rounds: int, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Until each activity has begun and finished so many."""
        def is_done() -> bool:
            meanwhile()
            assert not self.errors, f"the quiet tenant failed in {self.errors}"
            return all(self.rounds[name] > before + rounds for name, before in start.items())

        start = dict(self.rounds)
        until("the quiet tenant", is_done, timeout_s=(rounds + 2) * TIMEOUT_S)

    def close(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join(TIMEOUT_S)

    def names(self) -> Names:
        """Its names and ids, as if another had guessed them."""
        with closing(Kafka(self.cluster, "quiet")) as kafka:
            topic = kafka.call(Api("Metadata", 12), {"topics": [{"name": "quiet"}]})["topics"][0]
            member = kafka.call(Api("DescribeGroups"), {"groups": ["quiet"]})["groups"][0]["members"][0]["member_id"]
            state = kafka.call(Api("DescribeTransactions"), {"transactional_ids": ["quiet"]})["transaction_states"][0]
        return Names("quiet", topic["topic_id"], "quiet", "quiet", member, member,
                     producer_id=state["producer_id"], producer_epoch=state["producer_epoch"], receipt=self.receipt)

    def transactions(self) -> Iterator[None]:
        """By librdkafka. Each writes the next number and commits the offset after the last; some abort first."""
        config = {"bootstrap.servers": self.cluster.bootstrap, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": MECHANISM,
                  "sasl.username": "quiet", "sasl.password": PASSWORD, "log_level": 3,
                  "error_cb": lambda error: self.errors.append(f"librdkafka: {error}")}
        producer, offset = Producer(config | {"transactional.id": "quiet"}), 0
        producer.init_transactions(TIMEOUT_S)
        producer.list_topics("quiet", TIMEOUT_S)
        with closing(Consumer(config | {"group.id": "quiet", "auto.offset.reset": "earliest", "enable.auto.commit": False})) as consumer:
            consumer.subscribe(["quiet"])
            for number in count():
                if number % 5 == 1:
                    producer.begin_transaction()
                    producer.produce("quiet", b"aborted")
                    assert producer.flush(TIMEOUT_S) == 0, "a record was not acknowledged"
                    producer.abort_transaction(TIMEOUT_S)
                producer.begin_transaction()
                producer.produce("quiet", b"%d" % number)
                if offset:
                    position = [TopicPartition("quiet", 0, offset)]
                    producer.send_offsets_to_transaction(position, consumer.consumer_group_metadata(), TIMEOUT_S)
                producer.commit_transaction(TIMEOUT_S)
                record = consumer.poll(TIMEOUT_S)
                assert record and record.value() == b"%d" % number, f"record {number} is {record and record.value()}"
                assert not offset or consumer.committed(position, TIMEOUT_S)[0].offset == offset, "the committed offset is wrong"
                offset = record.offset() + 1
                yield

    def messages(self) -> Iterator[None]:
        """Publishes the next number, and receives and acknowledges it on one lasting stream."""
        requests = queue.SimpleQueue()
        requests.put(SUBSCRIBE.encode({"subscription": {"group_id": "quietm", "topics": ["quiet-messages"]}}))
        with closing(Grpc(self.cluster, "quiet")) as client:
            responses = (decode(SUBSCRIBE, response) for response in client.start(SUBSCRIBE, iter(requests.get, None), None))
            for number in count():
                record = {"topic": "quiet-messages", "value": b"%d" % number}
                records = [record, record | {"topic": "quiet-copies"}]
                offset = client.call(PUBLISH, {"records": records, "atomic": number % 2}).results[0].offset
                received = next(response.records for response in responses if response.records)
                assert [(one.position.offset, one.value) for one in received] == [(offset, record["value"])], received
                requests.put(SUBSCRIBE.encode({"ack": {"positions": [{"topic": "quiet-messages", "offset": offset}]}}))
                response = next(response for response in responses if response.committed or response.records)
                assert not response.records and response.committed[0].offset == offset, response
                yield

    def tasks(self) -> Iterator[None]:
        """Posts a job over HTTP, fails every third one once, and acknowledges it with an output, which it reads."""
        with closing(Grpc(self.cluster, "quiet")) as client:
            rest, offset, queue = Rest(client), 0, {"queue": "quietq"}
            client.call(PUT_QUEUE, queue | {"policy": {"topics": ["quiet-tasks"], "min_backoff_ms": 1}})
            for number in count():
                value, attempts = f"task {number}", 1 if number % 3 else 2
                if number % 2:
                    rest.call("quiet-tasks/batches", json.dumps({"records": [{"value": value}]}))
                else:
                    rest.call("quiet-tasks/records", value)
                for attempt in range(1, attempts + 1):
                    (job,) = client.call(RECEIVE, queue).jobs
                    assert (job.record.value.decode(), job.attempt) == (value, attempt), job
                    self.receipt = job.receipt
                    ack = {"acks": [{"receipt": job.receipt, "outputs": [{"topic": "quiet-task-results", "value": value}]}]}
                    (result,) = client.call(SETTLE, queue | (ack if attempt == attempts else {"nacks": [{"receipt": job.receipt}]})).results
                    assert result.outcome == APPLIED, result
                page = rest.call(f"quiet-task-results/records?partition=0&offset={offset}&wait_ms=20000")
                assert [record["value"] for record in page["records"]] == [value], f"the results of {value} are {page}"
                offset = page["next_offset"]
                yield

    def connections(self) -> Iterator[None]:
        while True:
            with closing(Kafka(self.cluster, "quiet")) as kafka:
                topics = kafka.call(Api("Metadata", 12), {"topics": None})["topics"]
                assert sorted((topic["name"], len(topic["partitions"])) for topic in topics) == [(name, 1) for name in TOPICS]
            with closing(Grpc(self.cluster, "quiet")) as client:
                for method in ("AdminService/DescribeTopics", "GroupService/ListGroups", "TransactionService/ListTransactions"):
                    client.call(Api(method), {})
            yield

    def console(self) -> Iterator[None]:
        until("a first transaction", lambda: self.rounds["transactions"])
        while True:
            session = Console(self.cluster, "quiet")
            for page in ("topics", "group?id=quiet", "transaction?id=quiet", "records/export?topic=quiet&format=jsonl&limit=1"):
                content = str(session.call(page))
                assert "quiet" in content and "noisy" not in content, f"{page}: {content}"
            session.call("logout", {})
            yield
