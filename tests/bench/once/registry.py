"""A separate schema registry with many schemas: its start, its memory, and its request rates."""
import asyncio
import contextlib
import json
import random
import time
import uuid
from collections.abc import Iterator, Sequence
from typing import Any

from tests.rig import binary
from tests.rig.net import free_address
from tests.rig.nodes import Node

from ..servers import Semel
from ..workload import programs
from .compare import Figures, Rounds

SCHEMAS, QUICK_SCHEMAS = 100_000, 2_000
# Each version of a subject adds a field to the one before.
VERSIONS = 5
CONNECTIONS = 8
FORMATS = "AVRO", "PROTOBUF", "AVRO", "JSON", "AVRO"
WORDS = "customer", "order", "payment", "shipping", "amount", "status", "region", "product", "discount", "channel"
# In Avro, Protobuf and JSON Schema.
TYPES = ("string", "string", "string"), ("long", "int64", "integer"), ("double", "double", "number"), ("boolean", "bool", "boolean")


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def subject_name(subject: int) -> str:
    return f"shop.events-{subject}-value"


def definition(subject: int, version: int) -> dict[str, str]:
    """A record of 9 to 29 optional fields."""
    draw, name, schema_type = random.Random(subject), f"Event{subject}", FORMATS[subject % len(FORMATS)]
    fields = {"_".join([*draw.choices(WORDS, k=2), str(number)]): draw.choice(TYPES) for number in range(draw.randint(8, 24) + version)}
    match schema_type:
        case "AVRO":
            text = compact({"type": "record", "name": name, "namespace": "com.example.shop", "fields": [
                {"name": field, "type": ["null", types[0]], "doc": f"The {field}, if known.", "default": None}
                for field, types in fields.items()]})
        case "PROTOBUF":
            lines = "".join(f"  {types[1]} {field} = {number};\n" for number, (field, types) in enumerate(fields.items(), 1))
            text = f'syntax = "proto3";\npackage com.example.shop;\n\nmessage {name} {{\n{lines}}}\n'
        case _:
            text = compact({"title": name, "type": "object", "additionalProperties": False, "properties": {
                field: {"type": types[2], "description": f"The {field}, if known."} for field, types in fields.items()}})
    return {"schemaType": schema_type, "schema": text}


def stored_records(count: int) -> Iterator[tuple[object, object]]:
    """The keys and values that so many registrations leave in the topic, before compaction."""
    for index in range(count):
        subject, version = index // VERSIONS, index % VERSIONS + 1
        place = {"subject": subject_name(subject), "version": version}
        yield ({"keytype": "SCHEMA", **place, "magic": 1},
               {**place, "id": index + 1, "guid": str(uuid.uuid4()), **definition(subject, version), "deleted": False})
        yield {"keytype": "NOOP", "subject": "semel.highest-id", "magic": 0}, {"id": index + 1}


def fill(node: Semel, count: int) -> None:
    """Writes the topic directly, because each registration would wait for its own sync to disk."""
    programs.run(binary("raw-load"), "create", node.address, "_schemas", "--config=cleanup.policy=compact",
                 "--config=semel.durability=fsync")
    lines = "".join(compact({"key": compact(key), "value": compact(value)}) + "\n" for key, value in stored_records(count))
    node.semel("produce", "_schemas", "--json", stdin=lines)


def request(path: str, body: object = None) -> bytes:
    method, text = ("POST", compact(body)) if body else ("GET", "")
    head = f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: {len(text)}"
    return f"{head}\r\n\r\n{text}".encode()


async def send(address: str, requests: Sequence[bytes]) -> None:
    """One request at a time on each connection. http.client would use more CPU than the registry."""
    remaining = iter(requests)

    async def connection() -> None:
        reader, writer = await asyncio.open_connection(*address.split(":"))
        with contextlib.closing(writer):
            for one in remaining:
                writer.write(one)
                head = await reader.readuntil(b"\r\n\r\n")
                body = await reader.readexactly(int(head.partition(b"content-length: ")[2].partition(b"\r")[0]))
                if not head.startswith(b"HTTP/1.1 200"):
                    raise RuntimeError(f"{one[:60]!r}: {body[:300]!r}")

    try:
        await asyncio.wait_for(asyncio.gather(*(connection() for _ in range(CONNECTIONS))), programs.LIMIT_S)
    except EOFError as error:
        raise RuntimeError("the registry closed a connection") from error


def one_round(registry: Node, count: int, number: int) -> Figures:
    draw, subjects = random.Random(number), count // VERSIONS
    added = range(subjects + number * subjects // 100, subjects + (number + 1) * subjects // 100)
    # The batches of each load run in order.
    loads = {
        "by_id": [[request(f"/schemas/ids/{draw.randint(1, count)}") for _ in range(count // 10)]],
        "by_text": [[request(f"/subjects/{subject_name(one)}", definition(one, draw.randint(1, VERSIONS)))
                     for one in draw.sample(range(subjects), count // 20)]],
        "register": [[request(f"/subjects/{subject_name(one)}/versions", definition(one, version)) for one in added]
                     for version in range(1, VERSIONS + 1)],
    }
    try:
        registry.start()
        figures = {"schemas": added.start * VERSIONS, "ready_s": registry.ready_s, "rss_mib": registry.memory() / 2**20}
        for name, batches in loads.items():
            sent, cpu, begin = sum(map(len, batches)), registry.cpu_s(), time.monotonic()
            for batch in batches:
                asyncio.run(send(registry.listeners["rest"], batch))
            figures |= {f"{name}_per_s": sent / (time.monotonic() - begin), f"{name}_cpu_us": (registry.cpu_s() - cpu) / sent * 1e6}
        # Every registration must have made a new schema.
        asyncio.run(send(registry.listeners["rest"], [request(f"/schemas/ids/{added.stop * VERSIONS}")]))
        return {**figures, "peak_rss_mib": registry.memory("VmHWM") / 2**20}
    finally:
        registry.stop()


def many(run: Any) -> Rounds:
    """Each round starts the registry, and adds 1 % to its schemas."""
    count = QUICK_SCHEMAS if run.options.quick else SCHEMAS
    with Semel(run.work) as node:
        fill(node, count)
        registry = Node(run.work, "registry", 1, {"rest": free_address(), "http": free_address()})
        registry.keys["controllers"], registry.launcher = [node.grpc], []
        return {"registry": [one_round(registry, count, number) for number in range(run.rounds)]}
