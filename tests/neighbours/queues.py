"""The kinds of noise that abuse named queues. Each has queues of its own, and shows that it has reached them."""
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING

from tests.rig.wire.connection import framed

from .apis import Api
from .clients import Grpc, decode
from .cluster import until
from .tenant import APPLIED, PUBLISH, PUT_QUEUE, RECEIVE, SETTLE, lease

if TYPE_CHECKING:
    from .noise import Noise

JOB_BYTES = 500_000


def prepare(noise: Noise, topic: str, jobs: int, size: int = 1, queues: Iterable[str] = ()) -> Grpc:
    """Creates a topic with so many jobs, and queues over it: by default, one with its name."""
    noise.cluster.operator(f"topic create {topic} --partitions 1")
    client = noise.hold(Grpc(noise.cluster, noise.user))
    if jobs:
        client.call(PUBLISH, {"records": [{"topic": topic, "value": bytes(size)}] * jobs})
    for queue in queues or [topic]:
        client.call(PUT_QUEUE, {"queue": queue, "policy": {"topics": [topic], "min_backoff_ms": 1, "max_backoff_ms": 1}})
        noise.held.callback(client.call, Api("JobService/DeleteQueue"), {"queue": queue})
    return client


def queue_long_polls(noise: Noise) -> None:
    """Only a full run uses up their budget: on a busy machine, a debug build cannot take 20,000 calls before the first ones end."""
    def is_done() -> bool:
        nonlocal sent
        waiting = metric('semel_budget_used{budget="queue_calls",holder="largest_user"}')
        if waiting >= sent:
            noise.stalled_calls(RECEIVE, [framed(RECEIVE.encode({"queue": "noisy-empty", "wait_ms": 60_000}))] * 1000, end=True)
            sent += 1000
        return metric('semel_budget_exhausted_total{budget="queue_calls"}') > 0 if noise.is_full else waiting >= 2000

    metric, sent = noise.cluster.brokers[0].metric, 0
    prepare(noise, "noisy-empty", 0)
    until("the calls to wait for jobs", is_done)


def queue_huge_settles(noise: Noise) -> None:
    """Several requests at a time, with the most receipts and outputs that one may have."""
    client = prepare(noise, "noisy-huge", 400)
    receipts, outputs = lease(client, "noisy-huge", 400), [{"topic": "noisy-dead", "value": bytes(700)}] * 100
    requests = [{"acks": [{"receipt": receipt, "outputs": outputs} for receipt in receipts[first::4]]} for first in range(4)]
    requests += [{"extensions": [{"receipt": receipt} for receipt in receipts] * 25}] * 4
    calls = [client.start(SETTLE, SETTLE.encode(request | {"queue": "noisy-huge"})) for request in requests]
    noise.quiet.await_rounds(1)
    results = [result for call in calls[:4] for result in decode(SETTLE, next(call)).results]
    assert [result.outcome for result in results] == [APPLIED] * len(receipts), results[0]


def queue_crowd_of_failures(noise: Noise) -> None:
    """Many queues over one topic, in which every attempt fails with a long error."""
    def fail(queue: str) -> None:
        nacks = [{"receipt": receipt, "error": "e" * 5000} for receipt in lease(client, queue, 20)]
        assert {result.outcome for result in client.call(SETTLE, {"queue": queue, "nacks": nacks}).results} == {APPLIED}

    queues = [f"noisy-failing{number}" for number in range(20)]
    client = prepare(noise, "noisy-failing", 1000, queues=queues)
    noise.quiet.await_rounds(1, lambda: [fail(queue) for queue in queues])
    charged = r'semel_budget_used{budget="queue_memory_bytes",holder="largest_user"} \d{6}'
    until("the queues' memory to be charged to their creator", lambda: re.search(charged, noise.cluster.brokers[0].metrics()))


def queue_over_quota(noise: Noise) -> None:
    """One job, and one output, use up the quotas for minutes. The next calls must wait, and go on when the quotas are removed."""
    def throttled() -> set[str]:
        return {throttle.quota for throttle in client.call(Api("BrokerInspectionService/ListThrottles"), {}).throttles}

    queue = {"queue": "noisy-quota"}
    client = prepare(noise, "noisy-quota", 4, JOB_BYTES)
    outputs = [{"topic": "noisy-dead", "value": bytes(JOB_BYTES)}]
    first, second = (queue | {"acks": [{"receipt": receipt, "outputs": outputs}]} for receipt in lease(client, "noisy-quota", 2))
    noise.cluster.operator("quota set --user noisy --produce 1KB --consume 1KB")
    lease(client, "noisy-quota", 1)
    client.call(SETTLE, first)
    settling = client.start(SETTLE, SETTLE.encode(second), None)
    receiving = client.start(RECEIVE, RECEIVE.encode(queue | {"wait_ms": 60_000}), None)
    until("both quotas to throttle", lambda: throttled() == {"producer_byte_rate", "consumer_byte_rate"})
    noise.quiet.await_rounds(2)
    status = client.call(Api("JobService/DescribeQueues"), {"queues": ["noisy-quota"]}).queues[0].status
    assert (status.ready, status.running) == (1, 2), f"a call has passed its quota: {status}"
    noise.cluster.operator("quota unset --user noisy")
    assert decode(SETTLE, next(settling)).results[0].outcome == APPLIED
    assert len(decode(RECEIVE, next(receiving)).jobs) == 1


KINDS = (queue_long_polls, queue_huge_settles, queue_crowd_of_failures, queue_over_quota)
