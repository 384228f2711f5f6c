"""The values of topics' settings, as the three requests that set them take them and as DescribeConfigs gives them back."""
from tests.rig.wire.codec import Message

from ..draw import TOPICS, Draw
from ..steps import OWN, Step
from .topics import create_both

NUMBERS = ("0", "1", "-1", "-2", "5", "23", "1048576", "2147483647", "2147483648", "9223372036854775807", "9223372036854775808",
           " 2000000 ",
           "+2000000", "02000000", "2000000.0", "2e6", "0x10", "2_000_000", "7d", "1GB", "", "many")
BOOLEANS = ("true", "false", "TRUE", " False ", "1", "yes", "")
REPLICAS = ("", "*", "0:0", "0:0,1:0", " 0:0 , 1:0 ", "0", "0:0,*", "a:b", "0:0,", "0:0,0:0", "-1:0")
VALUES = {
    "cleanup.policy": ("delete", "compact", "compact,delete", " delete , compact ", "Compact", "", "delete,delete", "delete,", "none"),
    "compression.type": ("producer", "gzip", "zstd", "uncompressed", "none", "ZSTD", " lz4 ", ""),
    "message.timestamp.type": ("CreateTime", "LogAppendTime", "logappendtime", " CreateTime", ""),
    "min.cleanable.dirty.ratio": ("0", "1", "0.25", ".5", "5e-1", "0.5d", "1.01", "-0.1", "0,5", "NaN", "Infinity", "0.0001", " 0.5 ", ""),
    "leader.replication.throttled.replicas": REPLICAS,
    "follower.replication.throttled.replicas": REPLICAS,
    "unknown.setting": ("1",),
    "Retention.ms": ("1",),
    **dict.fromkeys(("preallocate", "unclean.leader.election.enable", "remote.storage.enable", "errors.deadletterqueue.group.enable"),
                    BOOLEANS),
    **dict.fromkeys(("compression.gzip.level", "compression.lz4.level", "compression.zstd.level", "delete.retention.ms",
                     "file.delete.delay.ms",
                     "flush.messages", "flush.ms", "index.interval.bytes", "local.retention.ms", "max.compaction.lag.ms",
                     "max.message.bytes",
                     "message.timestamp.after.max.ms", "message.timestamp.before.max.ms", "min.compaction.lag.ms", "min.insync.replicas",
                     "retention.bytes", "retention.ms", "segment.bytes", "segment.index.bytes", "segment.jitter.ms", "segment.ms"),
                    NUMBERS),
}
SET, DELETE, APPEND, SUBTRACT = range(4)


def sequence(draw: Draw) -> list[Step]:
    return [create_both(draw), *draw.mix(16, {change: 8, replace_all: 2, create: 2, describe: 5, list_resources: 1})]


def setting(draw: Draw) -> Message:
    if draw.is_odd:
        return {"Name": "retention.ms", "Value": "1000"}
    name = draw.pick(*VALUES, "cleanup.policy", "cleanup.policy", "min.cleanable.dirty.ratio", "leader.replication.throttled.replicas")
    return {"Name": name, "Value": draw.pick(*VALUES[name])}


def resource(draw: Draw) -> Message:
    return {"ResourceType": draw.mostly(2, 2, 2, 0, 3), "ResourceName": draw.mostly(TOPICS[0], f"{OWN}absent", f"{OWN}no name", "")}


def change(draw: Draw) -> Step:
    changed = resource(draw)
    operation = SET if draw.is_odd else draw.pick(SET, SET, SET, SET, DELETE, APPEND, SUBTRACT)
    changed["Configs"] = [{**setting(draw), "ConfigOperation": operation}]
    return draw.step("IncrementalAlterConfigs", {"Resources": [changed], "ValidateOnly": draw.chance(0.1)})


def replace_all(draw: Draw) -> Step:
    """Kafka never answers if it has a resource twice."""
    return draw.exact("AlterConfigs", {"Resources": [{**resource(draw), "Configs": [setting(draw)]}], "ValidateOnly": draw.chance(0.1)})


def create(draw: Draw) -> Step:
    topic = {"Name": f"{OWN}c{draw.pick(1, 2, 3)}", "NumPartitions": 1, "ReplicationFactor": 1, "Configs": [setting(draw)]}
    return draw.exact("CreateTopics", {"Topics": [topic], "validateOnly": draw.chance(0.3)})


def describe(draw: Draw) -> Step:
    keys = draw.pick(None, None, draw.some(list(VALUES), 1, 4))
    return draw.step("DescribeConfigs", {"Resources": [{**resource(draw), "ConfigurationKeys": keys}], "IncludeSynonyms": draw.chance(0.3),
                                         "IncludeDocumentation": draw.chance(0.1)})


def list_resources(draw: Draw) -> Step:
    return draw.step("ListConfigResources", {"ResourceTypes": [draw.mostly(draw.pick(2, 4), 0, 3)]})
