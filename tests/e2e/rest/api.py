"""Publishing, reading and errors, on `semel dev`."""
import base64
import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer

from .harness import KEYS, Api, dev, last_offset, until

node = dev({})
api = Api(node.address("rest"))
node.cli(f"topic create once conditional pending {KEYS}")
node.cli(f"topic create wide -p 3 {KEYS}")
node.cli("topic create live")
node.cli("topic create plain --set semel.idempotency.keys=false")
node.cli("topic create typed --set semel.value.schema.validation=payload")


def values(path: str) -> list[str]:
    return [record["value"] for record in api.get(path)["records"]]


def batch(text: str) -> list[dict]:
    """`a0 b1` is the value a for partition 0 and the value b for partition 1."""
    return [{"value": value, "partition": int(partition)} for value, partition in text.split()]


def data_is_unchanged() -> None:
    api.post("plain/records?key=%FF+&header=a:b:c&header=a:&timestamp_ms=1234", iter([b"\0", b"\xfe"]))
    assert api.get("plain/records")["records"] == [{
        "offset": 0, "timestamp_ms": 1234, "key_base64": "/yA=", "value_base64": "AP4=",
        "headers": [{"name": "a", "value": "b:c"}, {"name": "a", "value": ""}]}]
    api.post("plain/records", "")
    exact, deep = '{"n": 1.10, "m": 123456789012345678901234567890}', "[" * 50_000 + "]" * 50_000
    api.post("plain/batches", '{"records": [{"value": null}, {"value": "\\u00e9\\n"}, {"value": ' + exact + '}, {"value": ' + deep + "}]}")
    assert values("plain/records?offset=1") == ["", None, "é\n", exact, deep]
    page = api.get("plain/records?offset=2&limit=2&encoding=base64")
    assert [record["value_base64"] for record in page["records"]] == [None, base64.b64encode("é\n".encode()).decode()]
    assert (page["next_offset"], page["end_offset"]) == (4, 6)


def a_key_stores_once() -> None:
    first = api.post("once/records", "a", Idempotency_Key="k")
    assert api.post("once/records", "a", Idempotency_Key='"k"', X_Attempt="2") == first | {"duplicate": True}
    assert api.post("once/records", "b", 422, Idempotency_Key="k")["code"] == "IDEMPOTENCY_KEY_REUSED"
    node.cli("produce once --idempotency-key k", "a\n")
    assert values("once/records") == ["a"]
    for path in ("plain/records", "plain/batches"):
        assert api.post(path, batch("a0 b0"), 400, Idempotency_Key="k")["code"] == "IDEMPOTENCY_KEYS_OFF"


def a_key_covers_a_whole_batch() -> None:
    def send(_: int) -> list[dict]:
        return api.post("wide/batches?timeout_ms=50000", batch("a0 b1 c0"), Idempotency_Key="k")["results"]
    with ThreadPoolExecutor() as pool:
        first, *others = sorted(pool.map(send, range(4)), key=lambda results: results[0]["duplicate"])
    assert others == 3 * [[result | {"duplicate": True} for result in first]] and not first[0]["duplicate"]
    for other in ("a0", "x2", "a0 b1", "a0 b1 c0 d2", "a0 x1 c0", "a0 b2 c0", "a2 b2 c2", "b1 a0 c1"):
        assert api.post("wide/batches", batch(other), 422, Idempotency_Key="k")["code"] == "IDEMPOTENCY_KEY_REUSED"
    api.post("wide/batches", [*batch("x0"), {"partition": 1, "value": "x" * (2 << 20)}], 413)
    api.post("wide/batches", batch("z0 z1 z2"))
    until("the commit", lambda: ["".join(values(f"wide/records?partition={at}")) for at in range(3)] == ["acz", "bz", "z"])


def an_expected_offset_is_checked() -> None:
    api.post("conditional/batches?expected_offset=0", batch("a0 b0"), Idempotency_Key="k")
    assert api.post("conditional/records?expected_offset=1", "x", 412)["end_offset"] == 2
    api.post("conditional/batches?expected_offset=9223372036854775807", batch("x0 x0"), 412)
    api.post("conditional/records?expected_offset=2", "c")
    again = api.post("conditional/batches?expected_offset=0", batch("a0 b0"), Idempotency_Key="k")["results"]
    assert [(result["offset"], result["duplicate"]) for result in again] == [(0, True), (1, True)]
    api.post("conditional/batches?expected_offset=0", batch("a0 b0 x0"), 422, Idempotency_Key="k")
    end = api.post("conditional/batches?expected_offset=0", [{"value": "x" * 300_000}] * 2, 412)["end_offset"]
    api.post(f"conditional/batches?expected_offset={end}", [{"value": "x" * 600_000}] * 2, 413)
    api.post(f"conditional/records?expected_offset={end}", "d")
    assert values("conditional/records") == ["a", "b", "c", "d"]


def an_open_transaction_is_pending_and_hidden() -> None:
    producer = Producer({"bootstrap.servers": node.address("kafka"), "transactional.id": "t"})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("pending", "a", headers={"idempotency-key": "k"})
    producer.flush()
    until("409", lambda: api.open("POST", "pending/records?timeout_ms=200", "a", Idempotency_Key="k").status == 409)
    assert (values("pending/records"), values("pending/records?isolation=read_uncommitted")) == ([], ["a"])
    producer.abort_transaction()
    api.post("pending/records", "b", Idempotency_Key="k")
    assert values("pending/records?limit=1") == ["b"]


def bad_requests_store_nothing() -> None:
    end = api.get("plain/records?offset=latest")["next_offset"]
    for query in ("kye=a", "key=a&key=b", "key=%f", "partition=-1", "header=a", "header=idempotency-key:k", "expected_offset="):
        api.post(f"plain/records?{query}", "x", 400)
    for body in ("", "[[]]", '{"records": [{"value": 1, "value": 2}]}', [], [{}], [{"value": 1, "topic": "t"}], [{"value_base64": "!"}],
                 [{"value": "a", "value_base64": ""}], [{"value": 1, "idempotency_key": ""}], [{"value": 1}] * 10_001):
        api.post("plain/batches", body, 400)
    for query in ("offset=-1", "offset=first", "limit=0", "wait_ms=60001", "isolation=none"):
        api.get(f"plain/records?{query}", 400)
    for headers in ({"Origin": "https://other.example"}, {"Host": "other.example"}, {"Sec-Fetch-Site": "cross-site"}):
        api.post("plain/records", "x", 403, **headers)
        api.get("plain/records", 403, **headers)
    api.post("plain/records", None, 413, Content_Length=str(1 << 40), Expect="100-continue")
    api.post("plain/records", "x", 415, Content_Encoding="gzip")
    api.post("absent/records", "x", 404)
    api.post("__transaction_state/records", "x", 400)
    assert api.post("typed/records", "x", 422)["code"] == "SCHEMA_VALIDATION_FAILED"
    assert api.get("wide")["partitions"] == 3
    api.get("wide/records", 400)
    api.get("wide/records?partition=3", 404)
    assert json.load(api.open("GET", "/v2"))["status"] == 404
    assert api.open("DELETE", "plain/records").headers["Allow"] == "GET, HEAD, POST"
    assert api.get("plain/records?offset=999", 416)["end_offset"] == end


def reads_wait_resume_and_end() -> None:
    stream = api.events("live/records?offset=latest")
    idle = next(stream)
    assert (idle[""], last_offset(idle)) == ("keep-alive", -1)
    with ThreadPoolExecutor() as pool:
        polled, started = pool.submit(values, "live/records?wait_ms=50000"), time.monotonic()
        assert values("live/records?wait_ms=200") == [] and time.monotonic() - started > 0.19
        api.post("live/batches", [{"value": "a\n\nb"}, {"value": "c"}])
        assert polled.result(20) == ["a\n\nb", "c"]
    assert next(json.loads(event["data"])["value"] for event in stream if "data" in event) == "a\n\nb"
    assert [last_offset(event) for event in api.events("live/records?offset=latest&limit=1", Last_Event_ID="0")] == [1]
    node.cli("topic delete live --yes")
    assert json.loads(list(stream)[-1]["data"])["status"] == 404
    unfinished = api.open("GET", "once/records", Accept="text/event-stream")
    node.brokers[0].send(signal.SIGTERM)
    assert unfinished.read().endswith(b"\n\n") and node.brokers[0].wait(60) == 0


data_is_unchanged()
a_key_stores_once()
a_key_covers_a_whole_batch()
an_expected_offset_is_checked()
an_open_transaction_is_pending_and_hidden()
bad_requests_store_nothing()
reads_wait_resume_and_end()
