"""The price of schema validation in throughput."""
import functools
import json
import urllib.request
from typing import Any

from tests.rig import binary, net
from tests.rig.shapes import Dev
from tests.rig.wire.codec import unsigned_varint

from ..servers import Semel
from ..workload import programs
from .compare import Figures, Rounds, alternate

RAW = binary("raw-load")
# Each field's name and its types in Avro, Protobuf and JSON Schema.
FIELDS = [("id", "long", "int64", "integer"), ("count", "int", "int32", "integer"), ("paid", "boolean", "bool", "boolean"),
          ("item", "string", "string", "string"), ("note", "string", "string", "string")]
SCHEMAS = {
    "AVRO": json.dumps({"type": "record", "name": "Order", "fields": [{"name": name, "type": kind} for name, kind, _, _ in FIELDS]}),
    "PROTOBUF": 'syntax = "proto3"; message Order {'
                + "".join(f"{kind} {name} = {number};" for number, (name, _, kind, _) in enumerate(FIELDS, 1)) + "}",
    "JSON": json.dumps({"type": "object", "properties": {name: {"type": kind} for name, _, _, kind in FIELDS}}),
}
VARIANTS = {"none": "AVRO", "id": "AVRO", **{f"payload-{name.lower()}": name for name in SCHEMAS}}


class WithRegistry(Semel):
    shape = Dev(listeners=["registry"])

    def register(self, subject: str, schema_type: str) -> int:
        body = json.dumps({"schemaType": schema_type, "schema": SCHEMAS[schema_type]}).encode()
        url = f"http://{self.node.listeners['registry']}/subjects/{subject}/versions"
        return int(json.loads(net.fetch(urllib.request.Request(url, body, {"Content-Type": "application/json"})))["id"])


def order(schema_type: str, note_bytes: int) -> bytes:
    """What follows the schema id."""
    note = b"n" * note_bytes
    match schema_type:
        case "AVRO":
            return unsigned_varint(2 * 123_456) + b"\x06\x01\x08book" + unsigned_varint(2 * note_bytes) + note
        case "PROTOBUF":
            return b"\0\x08" + unsigned_varint(123_456) + b"\x10\x03\x18\x01\x22\x04book\x2a" + unsigned_varint(note_bytes) + note
        case _:
            return b'{"id":123456,"count":3,"paid":true,"item":"book","note":"' + note + b'"}'


def throughput(run: Any, record: int) -> Rounds:
    size = (100 if run.options.quick else 300) * 1_000_000
    server = WithRegistry(run.work)

    def one_round(topic: str, _number: int) -> Figures:
        before = server.cpu_s()
        got = programs.result_of(RAW, "produce", server.address, topic, "--batch", 16_384, "--bytes", size,
                                 "--value-file", run.work / topic)
        return {"mb_per_s": got["bytes"] / got["seconds"] / 1e6, "cpu_s_per_gb": (server.cpu_s() - before) / (got["bytes"] / 1e9)}

    with server:
        for topic, schema_type in VARIANTS.items():
            frame = server.register(f"{topic}-value", schema_type).to_bytes(5, "big")
            (run.work / topic).write_bytes(frame + order(schema_type, record - len(frame + order(schema_type, 0))))
            programs.run(RAW, "create", server.address, topic, "--config=semel.durability=os",
                         f"--config=semel.value.schema.validation={topic.split('-')[0]}")
        return alternate(run, {topic: functools.partial(one_round, topic) for topic in VARIANTS}, size)
