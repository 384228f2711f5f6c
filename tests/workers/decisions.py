"""A worker's decisions in the cases that a healthy broker does not bring about, with a clock that the test sets."""
import logging
from pathlib import Path
from unittest import mock

import semel
from semel._jobs import returned
from semel._leases import Batch, Lease, Leases
from semel._wire import jobs

APPLIED, LOST, RETRY = jobs.OUTCOME_APPLIED, jobs.OUTCOME_LEASE_LOST, jobs.OUTCOME_RETRY
BROKEN = semel.UnknownOutcomeError("connection reset", "UNAVAILABLE", retriable=True)


def run(_folder: Path, _programs: Path) -> None:
    logging.disable()
    for case in (asks_only_for_free_slots, keeps_a_result_leased_until_it_is_stored, ignores_the_result_of_a_lost_job,
                 finds_the_result_that_spoils_a_request, splits_large_batches, releases_what_arrives_during_a_stop,
                 ends_without_a_broker, goes_on_while_a_partition_is_offline):
        case(Leases("q", concurrency=2, shutdown_timeout=25, timeout=None))
    logging.disable(logging.NOTSET)
    warns_once_of_a_handler_without_an_end()


def warns_once_of_a_handler_without_an_end() -> None:
    for timeout, warnings in (None, [0, 1, 1]), (3600, [0, 0, 0]):
        leases, counts = Leases("q", concurrency=2, shutdown_timeout=25, timeout=timeout), []
        receive(leases, "a")
        with mock.patch.object(logging.getLogger("semel"), "warning") as warning:
            for now in 599, 600, 1200:
                leases.enforce_deadlines(now)
                counts.append(warning.call_count)
        assert counts == warnings, counts


def receive(leases: Leases, *receipts: str) -> list[Lease]:
    return leases.received(jobs.ReceiveResponse(jobs=[jobs.Job(receipt=receipt, lease_ms=30_000) for receipt in receipts]), 0)


def finish(leases: Leases, lease: Lease, outputs: int = 1) -> None:
    leases.handled(lease, returned([semel.Record("t", b"")] * outputs))


def settle(leases: Leases, batch: Batch, now: float, outcome: int | semel.Error) -> str:
    """Answers the request that is due, and returns its content."""
    if (request := leases.begin_settle(batch, now)) is None:
        return ""
    items = [f"{kind[:-1]} {item.receipt}" for kind in ("acks", "nacks", "extensions", "releases") for item in getattr(request, kind)]
    is_error = isinstance(outcome, semel.Error)
    leases.settled(batch, outcome if is_error else jobs.SettleResponse(results=[jobs.SettleResult(outcome=outcome)] * len(items)), now)
    return ", ".join(items)


def asks_only_for_free_slots(leases: Leases) -> None:
    assert [leases.begin_receive(0), leases.begin_receive(0)] == [2, 0]
    a, b = receive(leases, "a", "b")
    assert leases.begin_receive(0) == 0
    finish(leases, a)
    assert leases.begin_receive(0) == 1
    for lease in b, *receive(leases, "c"), *receive(leases, "d"):
        finish(leases, lease)
    assert leases.begin_receive(0) == 0, "results that are not stored have a bound"
    assert settle(leases, Batch.OUTPUTS, 0, APPLIED) == "ack a, ack b, ack c, ack d"
    assert leases.begin_receive(0) == 2


def keeps_a_result_leased_until_it_is_stored(leases: Leases) -> None:
    finish(leases, *receive(leases, "a"))
    assert [settle(leases, Batch.OUTPUTS, *step) for step in ((0, BROKEN), (0, APPLIED), (2, RETRY))] == ["ack a", "", "ack a"]
    assert leases.begin_settle(Batch.OUTPUTS, 4)
    steps = (9, APPLIED), (10, BROKEN), (12, APPLIED), (21, APPLIED), (22, LOST), (99, APPLIED)
    assert [settle(leases, Batch.OTHERS, *step) for step in steps] == ["", "extension a", "extension a", "", "extension a", ""]
    leases.settled(Batch.OUTPUTS, BROKEN, 99)
    assert settle(leases, Batch.OUTPUTS, 101, APPLIED) == "ack a" and not leases.held


def ignores_the_result_of_a_lost_job(leases: Leases) -> None:
    [a] = receive(leases, "a")
    assert settle(leases, Batch.OTHERS, 10, LOST) == "extension a" and a.job.cancelled.is_set()
    assert leases.begin_receive(10) == 2 and leases.abandoned == 1, "its handler still runs, without a slot"
    finish(leases, a, 0)
    assert (leases.handlers, leases.abandoned) == (0, 0)
    assert settle(leases, Batch.OTHERS, 99, APPLIED) == ""


def finds_the_result_that_spoils_a_request(leases: Leases) -> None:
    for lease in receive(leases, "a", "b"):
        finish(leases, lease)
    invalid = semel.Error("too large", "OUT_OF_RANGE")
    assert [settle(leases, Batch.OUTPUTS, 0, outcome) for outcome in (invalid, invalid, APPLIED)] == ["ack a, ack b", "ack a", "ack b"]
    assert settle(leases, Batch.OTHERS, 0, APPLIED) == "nack a" and not leases.error


def splits_large_batches(leases: Leases) -> None:
    for lease in receive(leases, "a", "b"):
        finish(leases, lease, 5001)
    assert [settle(leases, Batch.OUTPUTS, 0, APPLIED) for _ in range(2)] == ["ack a", "ack b"]


def releases_what_arrives_during_a_stop(leases: Leases) -> None:
    assert leases.begin_receive(0)
    leases.stop(0)
    assert not leases.has_ended(0) and receive(leases, "a") == [] and not leases.begin_receive(0)
    assert settle(leases, Batch.OTHERS, 0, APPLIED) == "release a" and leases.has_ended(0)


def ends_without_a_broker(leases: Leases) -> None:
    [a] = receive(leases, "a")
    leases.stop(0)
    leases.enforce_deadlines(25)
    assert a.job.cancelled.is_set() and settle(leases, Batch.OTHERS, 25, BROKEN) == "release a"
    assert not leases.has_ended(27) and leases.has_ended(28)


def goes_on_while_a_partition_is_offline(leases: Leases) -> None:
    for number in range(502):
        assert leases.begin_receive(0) == 2, number
        for lease in receive(leases, f"a{number}", f"b{number}"):
            finish(leases, lease)
        settle(leases, Batch.OUTPUTS, 0, jobs.OUTCOME_RETRY)
    assert leases.begin_receive(0) == 0
