"""Deliveries in the formats of common webhook senders, each sent twice.

Usage: python -m tests.e2e.rest.senders PROGRAMS KEY_SETTING HEADERS_SETTING
"""
import hmac
import json
import sys
from collections.abc import Callable

from .harness import KEYS, Api, dev

KEY, HEADERS = sys.argv[2:]
BODY = '{ "data": {"id": "inner"},\n  "id": "evt_1", "total": 1.10, "name": "é" }'
TRACE = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-0"
node = dev({})
api = Api(node.address("rest"))


def signed(text: str) -> str:
    return hmac.new(b"shared", text.encode(), "sha256").hexdigest()


def create(topic: str, key: str, headers: str = "traceparent") -> None:
    node.cli(f"topic create {topic} -p 3 {KEYS} --set {KEY}={key} --set {HEADERS}={headers}")


def stored(topic: str) -> list[tuple[str, dict[str, str]]]:
    records = [record for at in range(3) for record in api.get(f"{topic}/records?partition={at}")["records"]]
    assert all(len({header["name"] for header in record["headers"]}) == len(record["headers"]) for record in records), records
    return [(record["value"], {header["name"]: header["value"] for header in record["headers"]}) for record in records]


def check_sender(topic: str, key: str, kept: str, stored_key: str, headers_at: Callable[[int], dict[str, str]]) -> None:
    create(topic, key, f"{kept},traceparent")
    others = {"Authorization": "Bearer s", "Cookie": "s", "X-Shopify-Access-Token": "s", "ce-authtoken-secret": "s", "X-Other": "o"}
    first, second = (api.post(f"{topic}/records", BODY.encode(), **headers_at(time), **others, traceparent=f"{TRACE}{time}")
                     for time in (0, 1))
    assert second == first | {"duplicate": True} and not first["duplicate"], (first, second)
    expected = {name.lower(): value for name, value in headers_at(0).items()} | {"traceparent": f"{TRACE}0", "idempotency-key": stored_key}
    assert stored(topic) == [(BODY, expected)], stored(topic)


def each_sender_is_stored_once() -> None:
    check_sender("github", "header:X-GitHub-Delivery", "X-GitHub-*,X-Hub-Signature-256", "d1", lambda _: {
        "X-GitHub-Delivery": "d1", "X-GitHub-Event": "push", "X-Hub-Signature-256": f"sha256={signed(BODY)}"})
    check_sender("stripe", "json:/id", "Stripe-Signature", "evt_1", lambda time: {
        "Stripe-Signature": f"t={time},v1={signed(f'{time}.{BODY}')}"})
    check_sender("shopify", "header:X-Shopify-Webhook-Id", "X-Shopify-*", "w1", lambda _: {
        "X-Shopify-Webhook-Id": "w1", "X-Shopify-Topic": "orders/create", "X-Shopify-Hmac-Sha256": signed(BODY)})
    check_sender("standard", "header:webhook-id", "webhook-*", "m1", lambda time: {
        "webhook-id": "m1", "webhook-timestamp": str(time), "webhook-signature": f"v1,{signed(f'm1.{time}.{BODY}')}"})
    check_sender("cloud", "header:ce-source,header:ce-id", "ce-*,Content-Type", '["/shop","1"]', lambda _: {
        "ce-source": "/shop", "ce-id": "1", "ce-type": "order", "Content-Type": "application/json"})


def keys_are_distinct_and_bounded() -> None:
    create("pairs", "json:/source,json:/id", "Idempotency-*")
    pairs = [("a,b", "c"), ("a", "b,c"), ("s" * 200, "i" * 200), ("s", "i" * 999), ("s", "i" * 998 + "j"), ("s", 2**64), ("s", 2**64 + 1)]
    for is_duplicate in False, True:
        for source, number in pairs:
            assert api.post("pairs/records", json.dumps({"source": source, "id": number}))["duplicate"] == is_duplicate
    api.post("pairs/records", "from a script", Idempotency_Key="k")
    assert len(stored("pairs")) == len(pairs) + 1


def a_delivery_without_its_key_is_refused() -> None:
    def refused(path: str, body: object, **headers: str) -> str:
        problem = api.post(path, body, 400, **headers)
        assert problem["code"] == "IDEMPOTENCY_KEY_INVALID", problem
        return problem["detail"]
    for body in "", "a=b", "{}", "[]", '{"id": null}', '{"id": ""}', '{"id": true}', '{"id": {"a": 1}}', '{"id": "a"} x', "[" * 50_000:
        assert "json:/id" in refused("stripe/records", body)
    assert "header:X-GitHub-Delivery" in refused("github/records", "x") and refused("github/records", "x", X_GitHub_Delivery="")
    refused("cloud/records", "x", ce_id="2")
    refused("github/records", "x", X_GitHub_Delivery="d2", Idempotency_Key="other")
    refused("github/batches", [{"value": "x", "idempotency_key": "k"}, {"value": "y"}], X_GitHub_Delivery="d2")
    api.post("stripe/records", '{"id": "evt_1", "other": "content"}', 422)
    assert api.post("github/records", BODY.encode(), X_GitHub_Delivery="d1", Idempotency_Key='"d1"')["duplicate"]
    assert [len(stored(topic)) for topic in ("github", "stripe", "cloud")] == [1, 1, 1]
    api.post("github/batches", [{"value": "x", "idempotency_key": "k"}])
    api.post("github/batches", [{"value": "x"}, {"value": "y"}], Idempotency_Key="b")

    node.cli(f"topic create unchecked --set semel.idempotency.keys=false --set {KEY}=json:/id")
    problem = api.post("unchecked/records", BODY.encode(), 400)
    assert problem["code"] == "IDEMPOTENCY_KEYS_OFF" and KEY in problem["detail"] and "semel.idempotency.keys=false" in problem["detail"]
    for setting in f"{HEADERS}=Authorization", f"{HEADERS}=*", f"{KEY}=header:X-Gitlab-Token", f"{KEY}=id":
        assert node.run("topic", "create", "refused", "--set", setting).returncode != 0, setting


each_sender_is_stored_once()
keys_are_distinct_and_bounded()
a_delivery_without_its_key_is_refused()
