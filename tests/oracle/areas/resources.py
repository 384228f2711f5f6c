"""The settings of groups, subscriptions to clients' metrics, and broker loggers."""
from tests.rig.wire.codec import Message

from ..draw import Draw
from ..steps import OWN, Step
from .offsets import GROUP
from .settings import APPEND, BOOLEANS, DELETE, SET, SUBTRACT

LOGGERS, CLIENT_METRICS, GROUPS = 8, 16, 32
# No number has spaces around it: Kafka stores such a setting of a group, and then fails to apply it.
ODD_NUMBERS = ("-1", "2147483648", "1.5", "", "many")
VALUES: dict[int, dict[str, tuple[str, ...]]] = {
    GROUPS: {
        **{f"{kind}.{name}": (*numbers, *ODD_NUMBERS) for kind in ("consumer", "share", "streams") for name, numbers in (
            ("session.timeout.ms", ("45000", "50000", "60000", "44999", "60001")),
            ("heartbeat.interval.ms", ("5000", "+6000", "15000", "4999", "15001")),
            ("assignment.interval.ms", ("0", "1000", "15000", "15001")))},
        "share.auto.offset.reset": ("earliest", "latest", "Earliest", "none", "by_duration:PT1H", "by_duration:P1DT2.5S",
                                    "by_duration:-PT1H", "by_duration:1h", "by_duration", ""),
        "share.isolation.level": ("read_committed", "read_uncommitted", "READ_COMMITTED", ""),
        "share.delivery.count.limit": ("1", "2", "10", "11", *ODD_NUMBERS),
        "share.partition.max.record.locks": ("99", "100", "4000", "4001", "10001", *ODD_NUMBERS),
        "share.record.lock.duration.ms": ("999", "14999", "15000", "60000", "60001", *ODD_NUMBERS),
        "share.renew.acknowledge.enable": BOOLEANS,
        "streams.num.standby.replicas": ("0", "2", "3", *ODD_NUMBERS),
        "streams.initial.rebalance.delay.ms": ("0", "3000", *ODD_NUMBERS),
        "streams.task.offset.interval.ms": ("14999", "15000", "60000", *ODD_NUMBERS),
        "errors.deadletterqueue.topic.name": (f"dlq.{OWN}a", f"{OWN}a", "__a", "dlq.no name", ""),
        "errors.deadletterqueue.copy.record.enable": BOOLEANS,
        "unknown.setting": ("1",),
    },
    CLIENT_METRICS: {
        "metrics": ("*", "", "org.apache.kafka.producer.", "a.,b.", " a. , b. ", "a.,a.", "*,a."),
        "interval.ms": ("99", "100", "3600000", "3600001", *ODD_NUMBERS),
        "match": ("", "client_id=a.*", "client_id=a,client_software_name=b", "client_id", "client_id=(", "client_id=a=b", "unknown=a"),
        "unknown.setting": ("1",),
    },
    # The root is the only logger that both brokers have.
    LOGGERS: {"root": ("WARN", "DEBUG", "FATAL", "warn", "OFF", ""), "unknown.logger": ("WARN",)},
}


def sequence(draw: Draw) -> list[Step]:
    return draw.mix(16, {change: 8, replace_all: 2, describe: 5, list_resources: 1})


def resource(draw: Draw, kind: int) -> Message:
    name = draw.mostly("0", "7", "a", "") if kind == LOGGERS else draw.mostly(GROUP, f"{OWN} é/", "")
    return {"ResourceType": kind, "ResourceName": name}


def setting(draw: Draw, kind: int) -> Message:
    """The first value of a kind's first setting is valid."""
    name = next(iter(VALUES[kind])) if draw.is_odd else draw.pick(*VALUES[kind])
    return {"Name": name, "Value": VALUES[kind][name][0] if draw.is_odd else draw.pick(*VALUES[kind][name])}


def change(draw: Draw) -> Step:
    """Loggers are shared by all sequences, so their changes are only validated."""
    kind = draw.pick(GROUPS, GROUPS, GROUPS, CLIENT_METRICS, CLIENT_METRICS, LOGGERS)
    changed = resource(draw, kind)
    operation = SET if draw.is_odd else draw.pick(*[SET] * 6, DELETE, APPEND, SUBTRACT)
    changed["Configs"] = [{**setting(draw, kind), "ConfigOperation": operation}]
    return draw.exact("IncrementalAlterConfigs", {"Resources": [changed], "ValidateOnly": kind == LOGGERS or draw.chance(0.1)})


def replace_all(draw: Draw) -> Step:
    kind = draw.pick(*VALUES)
    changed = {**resource(draw, kind), "Configs": [setting(draw, kind)]}
    return draw.exact("AlterConfigs", {"Resources": [changed], "ValidateOnly": kind == LOGGERS or draw.chance(0.1)})


def describe(draw: Draw) -> Step:
    kind = draw.pick(GROUPS, CLIENT_METRICS)
    keys = draw.pick(None, draw.some(list(VALUES[kind]), 1, 4))
    return draw.exact("DescribeConfigs", {"Resources": [{**resource(draw, kind), "ConfigurationKeys": keys}],
                                          "IncludeSynonyms": draw.chance(0.3)})


def list_resources(draw: Draw) -> Step:
    return draw.step("ListConfigResources", {"ResourceTypes": draw.some(list(VALUES))})
