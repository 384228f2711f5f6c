"""Event streams of whole topics, and calls from other origins."""
import json
from collections.abc import Iterator
from itertools import islice

from .harness import Api, dev, last_offset, until

PAGE = "https://app.example"
node = dev({}, "--no-console", f"--rest-allowed-origins=http://localhost:3000,{PAGE}")
api = Api(node.address("rest"))
Event = dict[str, str]


def publish(topic: str, *partitions: int, size: int = 1) -> None:
    for partition in partitions:
        api.post(f"{topic}/records?partition={partition}", "x" * size)


def records(stream: Iterator[Event], count: int) -> list[Event]:
    return list(islice((event for event in stream if "data" in event and "event" not in event), count))


def places(events: list[Event]) -> list[tuple[int, int]]:
    return sorted((record["partition"], record["offset"]) for record in (json.loads(event["data"]) for event in events))


def problem(stream: Iterator[Event]) -> dict:
    last = list(stream)[-1]
    assert last["event"] == "problem", last
    return json.loads(last["data"])


def every_id_resumes_exactly() -> None:
    node.cli("topic create wide -p 8")
    publish("wide", 0, 3, 3, 7)
    publish("wide", 3, 5, 5, size=100_000)
    api.post("wide/batches", [{"value": "t", "partition": partition} for partition in range(8)])
    events = records(api.events("wide/records"), 15)
    assert len(set(places(events))) == 15
    for seen, event in enumerate(events[:-1], 1):
        rest = records(api.events(f"wide/records?offset=latest&limit={15 - seen}", Last_Event_ID=event["id"]), 99)
        assert places(rest) == places(events[seen:])
    latest = next(api.events("wide/records?offset=latest"))
    assert latest["event"] == "position"
    publish("wide", 6)
    for stream in (api.events(f"wide/records?last_event_id={latest['id']}"),
                   api.events(f"wide/records?last_event_id={events[0]['id']}", Last_Event_ID=latest["id"])):
        assert [partition for partition, _ in places(records(stream, 1))] == [6]


def a_backlog_holds_up_no_other_partition() -> None:
    node.cli("topic create skewed -p 2")
    publish("skewed", *[0] * 20, size=500_000)
    publish("skewed", 1)
    assert (1, 0) in places(records(api.events("skewed/records"), 10))


def added_partitions_are_read_from_their_start() -> None:
    node.cli("topic create growing -p 1")
    publish("growing", 0)
    whole, single = api.events("growing/records"), api.events("growing/records?partition=0")
    assert last_offset(next(whole)) == last_offset(next(single)) == 0
    for count in 2, 3:
        node.cli(f"topic add-partitions growing --total {count}")
        until("the partition", lambda: api.get("growing")["partitions"] == count)  # noqa: B023
        publish("growing", count - 1, 0)
        assert places(records(whole, 2)) == [(0, count - 1), (count - 1, 0)]
    assert [last_offset(event) for event in records(single, 2)] == [1, 2]
    assert places(records(api.events("growing/records?offset=latest", Last_Event_ID="0"), 4)) == [(0, 1), (0, 2), (1, 0), (2, 0)]


def a_stream_says_why_it_cannot_resume() -> None:
    node.cli("topic create brief -p 2")
    stream = api.events("brief/records")
    start = next(stream)["id"]
    publish("brief", 1, 1)
    assert places(records(stream, 2)) == [(1, 0), (1, 1)]
    assert problem(api.events("brief/records?partition=0", Last_Event_ID=start))["status"] == 400
    assert list(next(api.events("brief/records", Last_Event_ID=f"{start}.0"))) == [""]
    node.cli("topic delete-records brief --partition 1 --before 1 --yes")
    lost = problem(api.events("brief/records", Last_Event_ID=start))
    assert (lost["status"], lost["partition"], lost["start_offset"]) == (416, 1, 1), lost
    node.cli("topic delete brief --yes")
    assert problem(stream)["status"] == problem(api.events("brief/records", Last_Event_ID=start))["status"] == 404
    node.cli("topic create brief -p 1")
    assert problem(api.events("brief/records", Last_Event_ID=start))["code"] == "INCONSISTENT_TOPIC_ID"
    assert next(api.events("brief/records?partition=all"))["id"].endswith(".0")
    of_one_partition = next(api.events("brief/records"))["id"]
    node.cli("topic delete brief --yes")
    node.cli("topic create brief -p 1")
    assert problem(api.events("brief/records", Last_Event_ID=of_one_partition))["code"] == "INCONSISTENT_TOPIC_ID"

    node.cli("topic create huge -p 257")
    assert api.get("huge/records", 400, Accept="text/event-stream")["code"] == "TOO_MANY_PARTITIONS"
    for path in "wide/records?offset=1", "wide/records?last_event_id=1.2", "wide/records?partition=any":
        api.get(path, 400, Accept="text/event-stream")
    api.get("brief/records?partition=all", 400)
    api.get("brief/records", 416, Accept="text/event-stream", Last_Event_ID="99")


def only_listed_origins_are_served() -> None:
    asked = {"Access-Control-Request-Method": "POST", "Access-Control-Request-Headers": "idempotency-key"}
    preflight = api.open("OPTIONS", "wide/records", Origin=PAGE, **asked)
    assert (preflight.status, preflight.headers["Access-Control-Allow-Headers"]) == (204, "idempotency-key")
    for path, status in ("wide", 200), ("absent", 404):
        response = api.open("GET", path, Origin=PAGE, Sec_Fetch_Site="cross-site")
        assert (response.status, response.headers["Access-Control-Allow-Origin"]) == (status, PAGE)
    for origin in "http://app.example", "https://app.example:8443", "https://app.example.other", "null":
        for response in api.open("OPTIONS", "wide/records", Origin=origin, **asked), api.open("GET", "wide", Origin=origin):
            assert response.status == 403 and "Access-Control-Allow-Origin" not in response.headers
    api.get("wide", 403, Origin=PAGE, Host="other.example")


every_id_resumes_exactly()
a_backlog_holds_up_no_other_partition()
added_partitions_are_read_from_their_start()
a_stream_says_why_it_cannot_resume()
only_listed_origins_are_served()
