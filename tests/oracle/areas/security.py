"""The admin calls for ACLs, SCRAM users and byte quotas. What ACLs allow is held against Kafka by tests/e2e/rights."""
from tests.rig.wire.codec import Message

from ..draw import Draw
from ..steps import OWN, Step

USERS = (f"{OWN}u", f"{OWN}v", f"{OWN}a=b,c é")


def sequence(draw: Draw) -> list[Step]:
    return draw.mix(16, {create_acls: 4, describe_acls: 3, delete_acls: 2, alter_users: 3, describe_users: 2, alter_quotas: 3,
                         describe_quotas: 3})


def create_acls(draw: Draw) -> Step:
    return draw.step("CreateAcls", {"Creations": [
        {"ResourceType": draw.mostly(draw.pick(2, 2, 3, 5), 0, 1, 4, 6, 7), "ResourceName": draw.mostly(OWN + draw.pick("a", "ab"), ""),
         "ResourcePatternType": draw.mostly(draw.pick(3, 4), 0, 1, 2),
         "Principal": draw.mostly("User:u", "User:*", "u", "Group:g", "User:", ":u"),
         "Host": draw.mostly("*", "192.0.2.1", "name", "192.0.2.0/24", "192.0.2.0/33"),
         "Operation": draw.mostly(draw.pick(2, 3, 4), 0, 1, 13, 15),
         "PermissionType": draw.mostly(draw.pick(2, 3), 0, 1)} for _ in range(draw.pick(1, 2))]})


def acl_filter(draw: Draw) -> Message:
    return {"ResourceTypeFilter": draw.mostly(draw.pick(1, 2), 0, 3), "ResourceNameFilter": OWN + draw.pick("a", "ab", "abc"),
            "PatternTypeFilter": draw.mostly(draw.pick(1, 2, 3, 4), 0), "PrincipalFilter": draw.mostly(None, "User:u", "User:*", "u"),
            "HostFilter": draw.mostly(None, "*", "192.0.2.1"), "Operation": draw.mostly(1, 0, 2, 3),
            "PermissionType": draw.mostly(1, 0, 2, 3)}


def describe_acls(draw: Draw) -> Step:
    return draw.step("DescribeAcls", acl_filter(draw))


def delete_acls(draw: Draw) -> Step:
    return draw.step("DeleteAcls", {"Filters": [acl_filter(draw)]})


def alter_users(draw: Draw) -> Step:
    def credential() -> Message:
        return {"Name": draw.pick(*USERS), "Mechanism": draw.mostly(draw.pick(1, 2), 0, 3)}

    def upsertion() -> Message:
        named = credential()
        return {**named, "Iterations": draw.mostly(4096, 4095, 16_384, 16_385), "Salt": b"salt",
                "SaltedPassword": bytes(32 if named["Mechanism"] == 1 else 64)}

    return draw.step("AlterUserScramCredentials", {"Deletions": [credential() for _ in range(draw.pick(0, 0, 1))],
                                                   "Upsertions": [upsertion() for _ in range(draw.pick(0, 1, 1, 2))]})


def describe_users(draw: Draw) -> Step:
    return draw.step("DescribeUserScramCredentials", {"Users": [{"Name": user} for user in draw.some(USERS)]})


def entity_types(draw: Draw) -> list[str]:
    return list(draw.mostly(draw.some(("user", "client-id")), ["user", "user"], ["group"]))


def alter_quotas(draw: Draw) -> Step:
    entity = [{"EntityType": kind, "EntityName": draw.pick(*USERS)} for kind in entity_types(draw)]
    change = {"Key": draw.mostly(draw.pick("producer_byte_rate", "consumer_byte_rate"), "unknown"), "Remove": draw.chance(0.2),
              "Value": draw.mostly(1e6, 0.0, -1.0, 1.5, 1e19)}
    return draw.step("AlterClientQuotas", {"Entries": [{"Entity": entity, "Ops": [change]}], "ValidateOnly": draw.chance(0.1)})


def describe_quotas(draw: Draw) -> Step:
    def component(kind: str) -> Message:
        match_type = draw.mostly(draw.pick(0, 0, 1, 2), 3)
        return {"EntityType": kind, "MatchType": match_type, "Match": draw.pick(*USERS) if match_type == 0 else None}

    return draw.step("DescribeClientQuotas", {"Components": [component(kind) for kind in entity_types(draw)], "Strict": draw.chance(0.5)})
