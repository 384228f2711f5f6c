"""Consumer groups: the classic protocol, KIP-848, both in one group, and subscriptions by pattern."""
from dataclasses import replace

from tests.rig.wire.codec import Message

from ..draw import TOPICS, Draw
from ..steps import OWN, Embedded, Ref, Step, values
from . import offsets, topics, transactions
from .offsets import GROUP, epoch, group, instance, member_id

# No more than two, as Kafka takes the next leader from a hash table.
CLASSIC = ("c1", "c2")
CONSUMERS = ("m1", "m2", "m3")
LAST = "~m"
TIMEOUT_MS = 45_000
OFFSETS = {offsets.commit: 4, offsets.fetch: 3, offsets.delete: 1, offsets.list_groups: 1, offsets.delete_groups: 1}

PATTERN_TOPICS = ("a", "b", "ab", "A", "a.b", "a-1", "a_22")
PATTERN_PARTS = ("a", "b", "A", ".", ".*", ".+", "[ab]", "[^a]", "[a-z]+", "(a|b)", "a?", "b*", "a{1,2}", r"\.", r"\d+", r"\w*", "-", "_",
                 "(?i)a", "(?:ab)", "$", "|b", ".*?")
ODD_PATTERN_PARTS = ("(", ")", "[", "]", "{", "}", "*", "a**", "a++", "a{2,1}", "a{1001}", "a{,2}", "(?=a)", "(?!b)", r"(a)\1", r"\Qa.b\E",
                     r"\pL", r"\p{Lower}", r"\p{Ll}", "[[:alpha:]]", "(?P<n>a)", "(?<n>a)", r"\b", r"\z", r"\Z", r"\x61", r"\141",
                     r"\u0061",
                     "[a&&b]", "[a-z&&[^b]]", "[a--b]", r"[\w-]", r"[\w-.]", "[]a]", r"\-", r"\_", r"\<", "(?x) a", "(?s).", "(?U)a+", "^",
                     "\\")


def classic(draw: Draw) -> list[Step]:
    draw.members = draw.classic_members = CLASSIC
    return among(draw, [step for _ in range(4) for step in rebalance(draw)],
                 draw.mix(16, {any_classic: 8, offsets.describe_classic: 5, offsets.describe_other: 1, **OFFSETS}))


def consumer(draw: Draw) -> list[Step]:
    draw.members = CONSUMERS
    joins = [join_consumer(draw, member) for member in CONSUMERS]
    return among(draw, joins, draw.mix(36, {any_consumer: 24, offsets.describe: 6, offsets.describe_classic: 1, change_topic: 1,
                                            commit_in_transaction: 1, **OFFSETS}))


def migration(draw: Draw) -> list[Step]:
    """Ranges are assigned in the order of the members' ids. There is one classic member, whose id is random, and the other's comes last."""
    draw.members, draw.classic_members = ("c1", LAST), ("c1",)
    phases = [*rebalance(draw), join_consumer(draw, LAST), *rebalance(draw), heartbeat(draw, LAST), *rebalance(draw),
              heartbeat(draw, LAST, leaving=True), *rebalance(draw)]
    return among(draw, phases, draw.mix(12, {any_classic: 4, offsets.describe: 5, offsets.describe_classic: 5, **OFFSETS}))


def patterns(draw: Draw) -> list[Step]:
    """Kafka resolves a group's patterns in the background, at most every 10 s: so each pattern gets a group of its own."""
    steps = [draw.exact("CreateTopics", {"Topics": [{"Name": OWN + name, "NumPartitions": 1, "ReplicationFactor": 1}
                                                    for name in (*PATTERN_TOPICS, "always")]})]
    for number in range(6):
        parts = [draw.pick(*(ODD_PATTERN_PARTS if draw.chance(0.25) else PATTERN_PARTS)) for _ in range(draw.pick(1, 2, 3))]
        member = f"r{number}"
        body = {"GroupId": OWN + member, "MemberId": member, "RebalanceTimeoutMs": TIMEOUT_MS, "TopicPartitions": [],
                "SubscribedTopicRegex": f"{OWN}always|{OWN}{''.join(parts)}"}
        join = draw.exact("ConsumerGroupHeartbeat", body, member, first=1)
        steps.append(replace(join, until=lambda response: response["ErrorCode"] != "NONE" or bool(values(response, "Partitions"))))
    return steps


def among(draw: Draw, steps: list[Step], strays: list[Step]) -> list[Step]:
    for stray in strays:
        steps.insert(draw.random.randint(min(1, len(steps)), len(steps)), stray)
    return [topics.create_both(draw), transactions.init(draw, "p1"), *steps]


def subscription(draw: Draw) -> list[str]:
    return list(draw.mostly(list(TOPICS), [TOPICS[0]], [TOPICS[1], f"{OWN}absent"], []))


def rebalance(draw: Draw) -> list[Step]:
    """A member without an id is given one by its first request, and joins by its second."""
    everyone = draw.classic_members
    first = draw.some(everyone)
    return [*(join(draw, member) for member in first for _ in range(2)),
            *(join(draw, member) for member in everyone if member not in first),
            *(sync(draw, member) for member in draw.some(everyone, len(everyone)))]


def any_classic(draw: Draw) -> Step:
    return draw.pick(join, sync, classic_heartbeat, classic_heartbeat, leave)(draw, draw.pick(*draw.classic_members))


def join(draw: Draw, member: str) -> Step:
    metadata = Embedded("ConsumerProtocolSubscription", draw.mostly(3, 0, 1, 2), {"Topics": subscription(draw)})
    protocols = [{"Name": name, "Metadata": draw.mostly(metadata, metadata, b"")}
                 for name in draw.mostly(["range"], ["range", "sticky"], ["sticky"])]
    # A KIP-848 group takes any id for a new member's, and the order of two classic members' ids is random.
    unknown = "unknown" if draw.classic_members == CLASSIC else Ref("member id", member)
    return draw.step("JoinGroup", {
        "GroupId": GROUP, "SessionTimeoutMs": draw.mostly(TIMEOUT_MS, 5_999, 1_800_001), "RebalanceTimeoutMs": TIMEOUT_MS,
        "MemberId": draw.mostly(Ref("member id", member), unknown), "GroupInstanceId": instance(draw, member),
        "ProtocolType": draw.mostly("consumer", "consumer", "connect"), "Protocols": protocols, "Reason": None},
        member, first=5 if member in draw.static_members else draw.pick(0, 4, 4))


def sync(draw: Draw, member: str) -> Step:
    def share(partition: int) -> Embedded:
        return Embedded("ConsumerProtocolAssignment", draw.pick(0, 3),
                        {"AssignedPartitions": [{"Topic": topic, "Partitions": [partition]} for topic in TOPICS]})

    assignments = [{"MemberId": Ref("member id", one), "Assignment": draw.mostly(share(at), b"")} for at,
                   one in enumerate(draw.classic_members)]
    return draw.step("SyncGroup", {**classic_identity(draw, member), "ProtocolType": draw.mostly("consumer", None, "connect"),
                                   "ProtocolName": draw.mostly("range", None, "sticky"), "Assignments": assignments}, member)


def classic_identity(draw: Draw, member: str) -> Message:
    return {"GroupId": group(draw), "GenerationId": epoch(draw, member), "MemberId": member_id(draw, member),
            "GroupInstanceId": instance(draw, member)}


def classic_heartbeat(draw: Draw, member: str) -> Step:
    return draw.step("Heartbeat", classic_identity(draw, member), member)


def leave(draw: Draw, member: str) -> Step:
    leaving = {"MemberId": member_id(draw, member), "GroupInstanceId": instance(draw, member)}
    return draw.step("LeaveGroup", {"GroupId": group(draw), "MemberId": leaving["MemberId"], "Members": [leaving]}, member)


def any_consumer(draw: Draw) -> Step:
    member = draw.pick(*CONSUMERS)
    return join_consumer(draw, member) if draw.chance(0.12) else heartbeat(draw, member, leaving=draw.chance(0.08))


def join_consumer(draw: Draw, member: str) -> Step:
    """With the range assignor, which the brokers have as their default: of the uniform one's results several are right."""
    return draw.step("ConsumerGroupHeartbeat", {
        "GroupId": GROUP, "MemberId": draw.mostly(member, f"{member}-again"), "MemberEpoch": 0, "InstanceId": instance(draw, member),
        "RackId": draw.mostly(None, "rack"), "RebalanceTimeoutMs": draw.mostly(TIMEOUT_MS, -1), "SubscribedTopicNames": subscription(draw),
        "ServerAssignor": draw.mostly(None, "range", "unknown"), "TopicPartitions": []}, member)


def heartbeat(draw: Draw, member: str, leaving: bool = False) -> Step:
    last = draw.pick(-1, -2) if member in draw.static_members else draw.mostly(-1, -2, -3)
    return draw.step("ConsumerGroupHeartbeat", {
        "GroupId": group(draw), "MemberId": member_id(draw, member), "MemberEpoch": last if leaving else epoch(draw, member),
        "InstanceId": instance(draw, member), "SubscribedTopicNames": subscription(draw) if draw.chance(0.2) else None,
        "TopicPartitions": Ref("assignment", member) if draw.chance(0.8) else None}, member)


def change_topic(draw: Draw) -> Step:
    if draw.chance(0.5):
        return draw.exact("CreatePartitions",
                          {"Topics": [{"Name": draw.pick(*TOPICS), "Count": 3, "Assignments": None}], "TimeoutMs": 30_000})
    return draw.exact("DeleteTopics", {"TopicNames": [draw.pick(*TOPICS)], "TimeoutMs": 30_000}, last=5)


def commit_in_transaction(draw: Draw) -> Step:
    return transactions.commit_offsets(draw, "p1")
