"""The requests of both protocols, read from their schemas into one form. Messages are dictionaries."""
import re
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import cache
from typing import Any, NamedTuple

from google.protobuf import descriptor_pb2, descriptor_pool
from google.protobuf.descriptor import Descriptor, MethodDescriptor

from tests.rig import ROOT
from tests.rig.wire.codec import Field, Message, Schema, Writer, parse_default, parse_versions, unsigned_varint

ALWAYS, NEVER = parse_versions("0+"), range(0)
FIELD = re.compile(r" +(\w+) (\[?)(\w+)\]?(?: (\d\S*))?( null(?: (\d\S*))?)?(?: tag (\d+))?(?: = (\S+))?(?: ignorable)?")
ALIASES = {"topic_id": "uuid", "error": "int16", "external_records": "records"}


class Api(NamedTuple):
    """One version of a Kafka request, or a gRPC method, which is named SERVICE/METHOD."""

    name: str
    version: int = 0

    def __str__(self) -> str:
        return self.name if self.is_grpc else f"{self.name} v{self.version}"

    @property
    def is_grpc(self) -> bool:
        return self.name in METHODS

    @property
    def path(self) -> str:
        return f"/{METHODS[self.name].containing_service.file.package}.{self.name}"

    @property
    def fields(self) -> tuple[Field, ...]:
        return proto_fields(METHODS[self.name].input_type) if self.is_grpc else KAFKA[self.name][0].fields

    def encode(self, message: Message) -> bytes:
        """Without the length that precedes it."""
        if self.is_grpc:
            return encode_proto(self.fields, message)
        schema = KAFKA[self.name][0]
        flexible = self.version in schema.flexible
        header = struct.pack(">hhih", schema.key, self.version, 0, 0) + bytes(flexible)
        return header + RepeatingWriter(self.version, flexible).structure(schema.fields, message)


class RepeatingWriter(Writer):
    """Encodes a repeated entry only once."""

    def field(self, field: Field, value: Any) -> bytes:
        if field.array and value and all(entry is value[0] for entry in value):
            return self.length(field, value, ">i") + self.element(field, value[0]) * len(value)
        return super().field(field, value)


def kafka_schemas() -> Iterator[tuple[str, tuple[Schema, ...]]]:
    for path in sorted((ROOT / "crates/base/kafka-wire/schema").glob("*.txt")):
        text = re.sub(r" *#.*", "", path.read_text())
        if head := re.search(r"(?m)^api (\d+) (\w+) versions (\S+) flexible (\S+)", text):
            yield head[2], tuple(Schema(int(head[1]), parse_versions(head[3]), parse_versions(head[4]), kafka_fields(text, part))
                                 for part in ("request", "response"))


def kafka_fields(text: str, structure: str) -> tuple[Field, ...]:
    """They are indented below the structure's declaration, or below a field of its type."""
    block = re.search(rf"(?m)^( *)(?:\w+ \[?)?{structure}\b.*\n((?:\1  .*\n)+)", text)
    fields = []
    for line in re.findall(rf"(?m)^{block[1]}  \w.*", block[2]):
        name, array, kind, versions, null, null_versions, tag, default = FIELD.fullmatch(line).groups()
        kind, versions = ALIASES.get(kind, kind), parse_versions(versions or "0+")
        inner = kafka_fields(text, kind) if kind[0].isupper() else ()
        fields.append(Field(name, kind, bool(array), versions, parse_versions(null_versions or "0+") if null else NEVER,
                            versions if tag else NEVER, int(tag or -1), False, parse_default(kind, bool(array), default), inner))
    return tuple(fields)


def grpc_methods() -> Iterator[tuple[str, MethodDescriptor]]:
    public = sorted(str(path.relative_to(ROOT)) for path in ROOT.glob("proto/semel/**/*.proto") if path.parts[-3] != "internal")
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-Iproto", "--include_imports", f"-o{out.name}", *public],
                       cwd=ROOT, check=True)
        files = descriptor_pb2.FileDescriptorSet.FromString(out.read()).file
    for file in files:
        for service in descriptor_pool.Default().AddSerializedFile(file.SerializeToString()).services_by_name.values():
            yield from ((f"{service.name}/{method.name}", method) for method in service.methods)


@cache
def proto_fields(message: Descriptor) -> tuple[Field, ...]:
    return tuple(Field(field.name, {field.TYPE_STRING: "string", field.TYPE_BYTES: "bytes"}.get(field.type, "int64"), field.is_repeated,
                       ALWAYS, ALWAYS, NEVER, field.number, False, None, proto_fields(field.message_type) if field.message_type else ())
                 for field in message.fields)


def encode_proto(fields: tuple[Field, ...], message: Message) -> bytes:
    """Unlike generated code, it can repeat a key of a map."""
    parts, last = [], None
    for field in fields:
        if (value := message.get(field.name)) is None:
            continue
        for entry in value if field.array else [value]:
            if last == (field.tag, id(entry)):
                parts.append(parts[-1])
            elif isinstance(entry, int):
                parts.append(unsigned_varint(field.tag << 3) + unsigned_varint(entry % (1 << 64)))
            else:
                data = encode_proto(field.fields, entry) if field.fields else entry if isinstance(entry, bytes) else str(entry).encode()
                parts.append(unsigned_varint(field.tag << 3 | 2) + unsigned_varint(len(data)) + data)
            last = (field.tag, id(entry))
    return b"".join(parts)


KAFKA, METHODS = dict(kafka_schemas()), dict(grpc_methods())
