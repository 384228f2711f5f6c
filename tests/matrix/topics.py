"""The topics that every consumer reads. None ends with a marker, which leaves many clients a lag of 1 on any broker."""
import time

from . import await_no
from .cluster import Admin
from .model import Log, Writer, difference


def prepare(admin: Admin, repeats: int) -> list[Log]:
    """`repeats` is the length of the longest run of duplicate batches."""
    return [duplicates(admin, repeats), holes(admin, "holes", "none", "gzip"), holes(admin, "codecs", "snappy", "lz4", "zstd"),
            transactions(admin), compacted(admin)]


def create(admin: Admin, topic: str, settings: dict[str, str] | None = None) -> Writer:
    admin.create(topic, settings or {})
    return Writer(admin, Log(topic))


def duplicates(admin: Admin, repeats: int) -> Log:
    writer = create(admin, "duplicates")
    writer.send("a b", "a", "c", "a b", "c", "d", *["a"] * repeats, "e", "e", "a b c")
    return writer.log


def holes(admin: Admin, topic: str, *codecs: str) -> Log:
    writer = create(admin, topic)
    writer.send("a b")
    for codec in codecs:
        lines = ("a b #1 #2", "#3 a b #4", "#5 #6 a b", "a b", "a #7 #7 #8 b")
        writer.send(*(line.replace("#", codec) for line in lines), codec=codec)
    return writer.log


def transactions(admin: Admin) -> Log:
    plain = create(admin, "transactions")
    writer = Writer(admin, plain.log, is_transactional=True)
    writer.transact("a b", commits=True)
    writer.transact("c d", commits=False)
    writer.transact("a", "c", commits=True)
    writer.transact("a", "e", "b", commits=False)
    plain.send("f")
    writer.transact("a g b", commits=False)
    writer.transact("a", "b", commits=False)
    writer.transact("e h", commits=True)
    writer.transact("h", commits=True)
    plain.send("g", "g")
    return plain.log


def compacted(admin: Admin) -> Log:
    plain = create(admin, "compacted", {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"})
    log = plain.log
    writer = Writer(admin, log, is_transactional=True)
    plain.send("a=1 b=1 c=1", "a=1", "d=1 b=1 e=1 f=1")
    # The cleaner keeps a producer's last batch, without its records.
    Writer(admin, log).send("a=2")
    writer.transact("a=1", "b=2 g=1", commits=False)
    writer.transact("a=3 c=", commits=True)
    plain.send("f=2 a=1 h=1", "h=2", "c=1", codec="gzip")
    # After segment.ms the next batch starts a new segment, so all before it can be cleaned.
    time.sleep(0.01)
    plain.send("z=1", "z=1")
    log.compact()
    await_no(lambda: difference(log.topic, admin.records(log.topic), log.records))
    return log
