"""Record batches: written whole or with one flaw, and read back."""
import gzip
import struct
from dataclasses import dataclass

from .codec import Message, Reader, unsigned_varint

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
FLAWS = ("crc", "magic 1", "magic 3", "count too high", "count too low", "no records", "last offset delta", "offset gap", "base offset",
         "control", "log append time", "max timestamp", "unknown codec", "not compressed", "cut short", "trailing bytes", "twice",
         "record length", "null header key", "negative header count", "leader epoch", "delete horizon", "no sequence", "no bytes")
HEADER = struct.Struct(">qiibIhiqqqhii")
LOG_APPEND_TIME, TRANSACTIONAL, CONTROL, DELETE_HORIZON = 0x08, 0x10, 0x20, 0x40


@dataclass(frozen=True)
class Record:
    """`time` is in milliseconds from the sequence's origin; None is Kafka's "no timestamp"."""

    key: bytes | None
    value: bytes | None
    time: int | None
    headers: tuple[tuple[bytes, bytes | None], ...] = ()


@dataclass(frozen=True)
class Batch:
    """A batch of `producer`, if any. Its epoch and sequence are relative to those that the broker expects next."""

    records: tuple[Record, ...]
    codec: str = "none"
    producer: str = ""
    transactional: bool = False
    epoch: int = 0
    sequence: int = 0
    flaw: str = ""


def encode(batch: Batch, origin_ms: int, producer_id: int, epoch: int, sequence: int) -> bytes:
    flaw = batch.flaw
    records = () if flaw == "no records" else batch.records
    times = [-1 if record.time is None else origin_ms + record.time for record in batch.records]
    body = b"".join(encode_record(record, at + (flaw == "offset gap" and at > 0), times[at] - times[0], flaw)
                    for at, record in enumerate(records))
    attributes = 5 if flaw == "unknown codec" else CODECS.index(batch.codec)
    attributes |= TRANSACTIONAL * batch.transactional
    attributes |= {"control": CONTROL, "log append time": LOG_APPEND_TIME, "delete horizon": DELETE_HORIZON}.get(flaw, 0)
    count = len(records) + {"count too high": 1, "count too low": -1}.get(flaw, 0)
    checked = struct.pack(">hiqqqhii", attributes, count - 1 + (flaw == "last offset delta"), times[0],
                          max(times) - 500 * (flaw == "max timestamp"), producer_id, epoch, -1 if flaw == "no sequence" else sequence,
                          count) + (body if flaw == "not compressed" else compress(batch.codec, body))
    data = struct.pack(">qiibI", 7 * (flaw == "base offset"), len(checked) + 9, 5 if flaw == "leader epoch" else -1,
                       {"magic 1": 1, "magic 3": 3}.get(flaw, 2), crc32c(checked) ^ (flaw == "crc")) + checked
    return {"cut short": data[:-3], "trailing bytes": data + b"\0\0\0", "twice": data + data, "no bytes": b""}.get(flaw, data)


def encode_record(record: Record, offset_delta: int, time_delta: int, flaw: str) -> bytes:
    headers = [(None, b"v")] if flaw == "null header key" else record.headers
    body = b"\0" + varint(time_delta) + varint(offset_delta) + sized(record.key) + sized(record.value)
    body += varint(-1) if flaw == "negative header count" else varint(len(headers)) + b"".join(sized(k) + sized(v) for k, v in headers)
    return varint(len(body) + (flaw == "record length")) + body


def varint(number: int) -> bytes:
    return unsigned_varint(number << 1 ^ number >> 63)


def sized(data: bytes | None) -> bytes:
    return varint(-1) if data is None else varint(len(data)) + data


def compress(codec: str, data: bytes) -> bytes:
    """Python has gzip only. The other formats can all hold up to 64 KiB as they are, and get one such block."""
    match codec:
        case "gzip":
            return gzip.compress(data, mtime=0)
        case "snappy":
            return unsigned_varint(len(data)) + (b"\xf4" + struct.pack("<H", len(data) - 1) + data if data else b"")
        case "lz4":
            return bytes.fromhex("04224d18604082") + (struct.pack("<I", len(data) | 1 << 31) + data if data else b"") + bytes(4)
        case "zstd":
            return bytes.fromhex("28b52ffd0038") + (len(data) << 3 | 1).to_bytes(3, "little") + data
    return data


def crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [crc >> 1 ^ 0x82F63B78 * (crc & 1) for crc in table]
    return table


CRC_TABLE = crc_table()


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def decode(data: bytes) -> list[Message]:
    """The whole batches of a fetch, as a consumer sees them. Of snappy, lz4 and zstd only the header is read."""
    batches = []
    while len(data) >= HEADER.size:
        offset, size, leader_epoch, _, crc, attributes, last, first_time, max_time, producer_id, epoch, sequence, count = (
            HEADER.unpack_from(data))
        if len(data) < size + 12:
            break
        batch = {"BaseOffset": offset, "LastOffsetDelta": last, "LeaderEpoch": leader_epoch, "Attributes": attributes, "Count": count,
                 "CrcIsRight": crc == crc32c(data[21:size + 12]), "MaxTimestamp": max_time, "ProducerId": producer_id,
                 "ProducerEpoch": epoch, "BaseSequence": sequence}
        if attributes & 7 <= 1:
            body = data[HEADER.size:size + 12]
            reader = Reader(gzip.decompress(body) if attributes & 7 else body)
            batch["Entries"] = [decode_record(reader, offset, first_time, attributes) for _ in range(count)]
        batches.append(batch)
        data = data[size + 12:]
    return batches


def decode_record(batch: Reader, base_offset: int, first_time: int, attributes: int) -> Message:
    def signed(reader: Reader) -> int:
        number = reader.unsigned_varint()
        return number >> 1 ^ -(number & 1)

    record = Reader(batch.take(signed(batch)))
    record.take(1)
    time, offset = first_time + signed(record), base_offset + signed(record)
    return {"Offset": offset, "Timestamp": None if attributes & LOG_APPEND_TIME else time, "KeyValueHeaders": record.take(record.left())}


def key_and_value(entry: Message) -> tuple[bytes | None, bytes | None]:
    """The key and the value of a decoded record."""
    reader = Reader(entry["KeyValueHeaders"])

    def take() -> bytes | None:
        zigzag_size = reader.unsigned_varint()
        return None if zigzag_size & 1 else reader.take(zigzag_size >> 1)

    return take(), take()
