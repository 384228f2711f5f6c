"""Kafka's messages as dictionaries, by the schemas in its kafka-clients jar. It shares no code with Semel's codec."""
import json
import re
import struct
import uuid
import zipfile
from dataclasses import dataclass
from functools import cache
from typing import Any

from .. import ROOT

Message = dict[str, Any]

LIBS = ROOT / ".tools/kafka/libs"
NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
NO_ID = uuid.UUID(int=0)


class Malformed(Exception):
    """Bytes that are not what their schema describes."""


@dataclass(frozen=True)
class Field:
    """One field of a structure. `type` is that of the elements if it is an array."""

    name: str
    type: str
    array: bool
    versions: range
    nullable: range
    tagged: range
    tag: int
    never_compact: bool
    default: Any
    fields: tuple[Field, ...]


@dataclass(frozen=True)
class Schema:
    """A request, a response, a header, or a structure that travels inside of bytes."""

    key: int
    versions: range
    flexible: range
    fields: tuple[Field, ...]

    def encode(self, message: Message, version: int) -> bytes:
        return Writer(version, version in self.flexible).structure(self.fields, message)

    def decode(self, reader: Reader, version: int) -> Message:
        reader.version, reader.flexible = version, version in self.flexible
        return reader.structure(self.fields)


def schema(name: str) -> Schema:
    return schemas()[name]


@cache
def schemas() -> dict[str, Schema]:
    found = {}
    with zipfile.ZipFile(next(LIBS.glob("kafka-clients-*[0-9].jar"))) as jar:
        for path in jar.namelist():
            if path.startswith("common/message/") and path.endswith(".json"):
                spec = json.loads(re.sub(r"(?m)^\s*//.*$", "", jar.read(path).decode()))
                common = {shared["name"]: shared["fields"] for shared in spec.get("commonStructs", [])}
                fields = tuple(parse_field(field, common) for field in spec.get("fields", []))
                flexible = parse_versions(spec.get("flexibleVersions"))
                found[spec["name"]] = Schema(spec.get("apiKey", -1), parse_versions(spec["validVersions"]), flexible, fields)
    return found


def parse_versions(text: str | None) -> range:
    if text is None or text == "none":
        return range(0)
    if text.endswith("+"):
        return range(int(text[:-1]), 1 << 15)
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def parse_field(spec: Message, common: dict[str, list[Message]]) -> Field:
    kind, array = spec["type"].removeprefix("[]"), spec["type"].startswith("[]")
    fields = tuple(parse_field(field, common) for field in spec.get("fields", common.get(kind, [])))
    return Field(spec["name"], kind, array, parse_versions(spec["versions"]), parse_versions(spec.get("nullableVersions")),
                 parse_versions(spec.get("taggedVersions")), int(spec.get("tag", -1)), spec.get("flexibleVersions") == "none",
                 parse_default(kind, array, spec.get("default")), fields)


def parse_default(kind: str, array: bool, given: object) -> Any:
    if given == "null" or kind == "records":
        return None
    if array:
        return []
    if kind == "bool":
        return str(given).lower() == "true"
    if kind in NUMBERS:
        return float(str(given or 0)) if kind == "float64" else int(str(given or 0), 0)
    return {"string": given or "", "bytes": b"", "uuid": NO_ID}.get(kind, {})


def unsigned_varint(number: int) -> bytes:
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*out, number])


@dataclass(frozen=True)
class Writer:
    """Encodes one version. A field that a message lacks has its default."""

    version: int
    flexible: bool

    def structure(self, fields: tuple[Field, ...], message: Message) -> bytes:
        plain, tagged = [], []
        for field in fields:
            if self.version in field.tagged:
                if field.name in message:
                    data = self.field(field, message[field.name])
                    tagged.append(unsigned_varint(field.tag) + unsigned_varint(len(data)) + data)
            elif self.version in field.versions:
                plain.append(self.field(field, message.get(field.name, field.default)))
        return b"".join([*plain, unsigned_varint(len(tagged)), *tagged] if self.flexible else plain)

    def field(self, field: Field, value: Any) -> bytes:
        if field.array:
            return self.length(field, value, ">i") + b"".join(self.element(field, element) for element in value or [])
        if field.fields and self.version in field.nullable:
            return b"\xff" if value is None else b"\x01" + self.element(field, value)
        return self.element(field, value)

    def element(self, field: Field, value: Any) -> bytes:
        if field.fields:
            return self.structure(field.fields, value)
        if field.type in NUMBERS:
            return struct.pack(">" + NUMBERS[field.type], value)
        if field.type == "uuid":
            return bytes(value.bytes)
        data = value.encode() if isinstance(value, str) else value
        return self.length(field, data, ">h" if field.type == "string" else ">i") + (data or b"")

    def length(self, field: Field, value: Any, layout: str) -> bytes:
        length = -1 if value is None else len(value)
        return unsigned_varint(length + 1) if self.flexible and not field.never_compact else struct.pack(layout, length)


class Reader:
    """Decodes as strictly as Kafka's Java client: a null where the version allows none is an error."""

    def __init__(self, data: bytes) -> None:
        self.data, self.at, self.version, self.flexible = data, 0, 0, False

    def left(self) -> int:
        return len(self.data) - self.at

    def take(self, count: int) -> bytes:
        if not 0 <= count <= self.left():
            raise Malformed(f"{count} bytes are wanted and {self.left()} left")
        self.at += count
        return self.data[self.at - count:self.at]

    def number(self, layout: str) -> Any:
        return struct.unpack(">" + layout, self.take(struct.calcsize(">" + layout)))[0]

    def unsigned_varint(self) -> int:
        number = 0
        for shift in range(0, 70, 7):
            byte = self.take(1)[0]
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                return number
        raise Malformed("a varint has no end")

    def structure(self, fields: tuple[Field, ...]) -> Message:
        present = [field for field in fields if self.version in field.versions]
        message = {field.name: field.default if self.version in field.tagged else self.field(field) for field in present}
        for _ in range(self.unsigned_varint() if self.flexible else 0):
            tag, size = self.unsigned_varint(), self.unsigned_varint()
            if field := next((field for field in present if field.tag == tag), None):
                message[field.name] = self.field(field)
            else:
                self.take(size)
        return message

    def field(self, field: Field) -> Any:
        if field.array:
            count = self.length(field, "i")
            return None if count < 0 else [self.element(field) for _ in range(count)]
        if field.fields and self.version in field.nullable and self.number("b") < 0:
            return None
        return self.element(field)

    def element(self, field: Field) -> Any:
        if field.fields:
            return self.structure(field.fields)
        if field.type in NUMBERS:
            return self.number(NUMBERS[field.type])
        if field.type == "uuid":
            return uuid.UUID(bytes=self.take(16))
        size = self.length(field, "h" if field.type == "string" else "i")
        if size < 0:
            return None
        return self.take(size).decode(errors="replace") if field.type == "string" else self.take(size)

    def length(self, field: Field, layout: str) -> int:
        length: int = self.unsigned_varint() - 1 if self.flexible and not field.never_compact else self.number(layout)
        if length < 0 and self.version not in field.nullable:
            raise Malformed(f"{field.name} is null")
        return length
