"""Work queues over HTTP, on `semel dev`."""
import http.client
import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .harness import KEYS, Api, dev, until

node = dev({}, "--no-console")
api = Api(node.address("rest"))
node.cli(f"topic create orders invoices {KEYS}")


def call(method: str, path: str, body: Any = None, status: int = 200, **headers: str) -> Any:
    path = f"/v1/queues/{path}".rstrip("/")
    text = body if isinstance(body, str | None) else json.dumps(body)
    return api.checked(method, path, api.open(method.upper(), path, text, **headers), status)


def receive(**fields: int) -> list[dict]:
    return call("post", "billing/receive", fields or None)["jobs"]


def settle(**lists: list[dict]) -> list[str]:
    results = call("post", "billing/settle", lists)["results"]
    return [result["outcome"] for result in results]


def a_policy_is_put_and_described() -> None:
    policy = {"topics": ["orders"], "skip_existing": False, "lease_ms": 61_000, "max_attempts": 7, "min_backoff_ms": 2, "max_backoff_ms": 3,
              "order_by_key": True, "dead_blocks_key": False, "max_running": 50, "max_unfinished": 9999, "max_unfinished_bytes": 1 << 30}
    assert call("put", "billing", {"policy": policy}) == {"policy": policy, "created": True}
    assert not call("put", "billing", {"policy": policy | {"max_attempts": 8}, "mode": "create"}, 409)["retriable"]
    assert call("put", "billing", {"policy": {"max_attempts": 9}})["policy"] == policy | {"max_attempts": 9}
    until("the status", lambda: "status" in call("get", "billing"))
    assert [queue["name"] for queue in call("get", "")["queues"]] == ["billing"]
    call("put", "absent", {"policy": policy, "mode": "alter"}, 404)


def a_job_has_one_result() -> None:
    with ThreadPoolExecutor() as pool:
        polled = pool.submit(receive)
        api.post("orders/records?key=k&header=a:b&timestamp_ms=5", b"\xff", Idempotency_Key="order-1")
        [job] = polled.result()
    headers = [{"name": "a", "value": "b"}, {"name": "idempotency-key", "value": "order-1"}]
    assert job | {"receipt": "", "idempotency_key": ""} == {
        "id": "orders/0/0", "receipt": "", "attempt": 1, "lease_ms": 61_000, "idempotency_key": "", "topic": "orders", "partition": 0,
        "offset": 0, "timestamp_ms": 5, "key": "k", "value_base64": "/w==", "headers": headers}, job
    ack = {"receipt": job["receipt"], "outputs": [{"topic": "invoices", "value": {"due": 80}, "headers": job["headers"]}]}
    assert settle(extensions=[{"receipt": job["receipt"], "lease_ms": 90_000}]) == ["applied"]
    assert (settle(acks=[ack]), settle(acks=[ack])) == (["applied"], ["already_finished"])
    [invoice] = api.get("invoices/records?wait_ms=30000")["records"]
    assert invoice["value"] == '{"due": 80}' and invoice["headers"][1]["name"] == "semel.original.idempotency-key", invoice


def failed_jobs_are_listed_redriven_and_discarded() -> None:
    api.post("orders/batches", [{"value": name} for name in "abcd"])
    jobs: list[dict] = []
    until("four jobs", lambda: jobs.extend(receive(max_jobs=4)) or len(jobs) == 4)
    a, b, c, d = ({"receipt": job["receipt"]} for job in sorted(jobs, key=lambda job: job["value"]))
    assert settle(nacks=[a | {"error": "why", "dead": True}, b | {"dead": True}], releases=[c | {"delay_ms": 600_000}]) == 3 * ["applied"]
    assert settle(extensions=[c]) == ["lease_lost"]
    [refused] = call("post", "billing/settle", {"acks": [d | {"outputs": [{"topic": "absent", "value": 1}]}]})["results"]
    assert (refused["outcome"], refused["error"]["status"]) == ("output_refused", 404), refused
    [again] = receive()
    assert again["attempt"] == 2 and settle(nacks=[{"receipt": again["receipt"], "delay_ms": 600_000}]) == ["applied"]
    status = call("get", "billing")["status"]
    assert (status["dead"], status["delayed"], status["running"]) == (2, 2, 0), status
    page = call("get", "billing/jobs?state=dead&limit=1&with_records=true")
    assert [(job["state"], job["last_error"], job["value"]) for job in page["jobs"]] == [("dead", "why", "a")], page
    [second] = call("get", f"billing/jobs?state=dead&page={page['next_page']}")["jobs"]
    assert "value" not in second and call("get", f"billing/jobs?id={second['id']}")["jobs"] == [second]
    assert call("post", "billing/discard", {"ids": [second["id"]]}) == call("post", "billing/redrive", {"all": True}) == {"jobs": 1}
    [job] = call("post", "billing/receive?encoding=base64")["jobs"]
    assert job["value_base64"] == "YQ==" and settle(acks=[{"receipt": job["receipt"]}]) == ["applied"]


def bad_requests_are_refused() -> None:
    many = [{"receipt": "r", "outputs": [{"topic": "invoices", "value": 1}] * 5001}] * 2
    for path, bodies in {
        "receive": ["[]", "x", {"wait": 1}, {"queue": "billing"}, {"wait_ms": 60_001}, {"max_jobs": -1}, {"max_jobs": "1"}],
        "settle": [{"ack": []}, {"acks": [["r"]]}, {"acks": [{}]}, {"acks": [{"receipt": "r"}]}, {"nacks": [{"receipt": "r", "why": ""}]},
                   {"acks": [{"receipt": "r", "outputs": [{"value": 1}]}]}, {"acks": many}, {"releases": [{"receipt": "r"}] * 10_001}],
        "redrive": [None, {"id": "orders/0/0"}, {"ids": ["orders/0/0"], "all": True}],
    }.items():
        for body in bodies:
            call("post", f"billing/{path}", body, 400)
    for body in {"topics": ["orders"]}, {"policy": {"lease": 1}}, {"policy": {"lease_ms": 1}}, {"mode": "CREATE"}:
        call("put", "billing", body, 400)
    for query in "state=DEAD", "limit=0", "with_records=1", "sort=id":
        call("get", f"billing/jobs?{query}", None, 400)
    call("put", "billing", None, 400, If_None_Match="*")
    call("post", "billing/receive", None, 400, Idempotency_Key="k")
    call("post", "billing/receive", None, 403, Origin="https://other.example")
    for method, path in ("get", "absent"), ("delete", "absent"), ("get", "absent/jobs"), ("post", "absent/receive"):
        call(method, path, None, 404)
    assert api.open("POST", "/v1/queues/billing").headers["Allow"] == "GET, HEAD, PUT, DELETE"


def begin_long_poll() -> http.client.HTTPConnection:
    def idle_ms() -> int:
        return call("get", "billing")["status"]["idle_ms"]
    until("a pause", lambda: idle_ms() > 500)
    connection, began = http.client.HTTPConnection(api.address, timeout=30), time.monotonic()
    connection.request("POST", "/v1/queues/billing/receive", '{"wait_ms": 60000}')
    until("the poll", lambda: idle_ms() < 1000 * (time.monotonic() - began) + 250)
    return connection


def a_long_poll_ends_with_its_client_or_its_broker() -> None:
    begin_long_poll().close()
    assert receive(wait_ms=300) == []
    api.post("orders/records", "e")
    [job] = receive(wait_ms=10_000)
    assert job["attempt"] == 1 and settle(acks=[{"receipt": job["receipt"]}]) == ["applied"]
    call("put", "spare", {"policy": {"topics": ["orders"]}})
    assert call("delete", "spare") == {} and len(call("get", "")["queues"]) == 1
    connection = begin_long_poll()
    node.brokers[0].send(signal.SIGTERM)
    response = json.load(connection.getresponse())
    assert response == {"jobs": []} or response["retriable"], response
    assert node.brokers[0].wait(60) == 0


a_policy_is_put_and_described()
a_job_has_one_result()
failed_jobs_are_listed_redriven_and_discarded()
bad_requests_are_refused()
a_long_poll_ends_with_its_client_or_its_broker()
