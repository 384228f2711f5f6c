"""A cutover from a source with ACLs."""
from confluent_kafka.admin import AclBinding, AclBindingFilter, AclOperation, AclPermissionType, ResourcePatternType, ResourceType

from tests.rig import clients
from tests.rig.cluster import Cluster
from tests.rig.wait import until
from tests.rig.wire import raw
from tests.rig.wire.errors import code

from .command import Mirror
from .copying import numbers


def denied(cluster: Cluster) -> set[tuple[str, str]]:
    """The topic and the principal of each DENY."""
    denials = AclBindingFilter(ResourceType.TOPIC, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.DENY)
    return {(one.name, one.principal) for one in clients.administer(cluster, lambda admin: {0: admin.describe_acls(denials)})}


def fence(mirror: Mirror) -> None:
    """Needs --authorizer. A cutover shuts producers out, the copy back is let in, and a rollback leaves only the operator's own ACLs."""
    source, target = mirror.source, mirror.target
    orders, closed, public = "fence-acl-orders", "fence-acl-closed", "fence-public"
    for topic in (orders, closed, public):
        clients.create(source, topic)
        raw.produce(source, topic, numbers(0, 5))
    allowed = [AclBinding(ResourceType.TOPIC, "fence-acl-", ResourcePatternType.PREFIXED, f"User:{user}", "*", AclOperation.ALL,
                          AclPermissionType.ALLOW) for user in ("ANONYMOUS", "shop")]
    theirs = AclBinding(ResourceType.TOPIC, closed, ResourcePatternType.LITERAL, "User:*", "*", AclOperation.WRITE, AclPermissionType.DENY)
    for acl in (*allowed, theirs):
        clients.administer(source, lambda admin, acl=acl: admin.create_acls([acl]))
    until("the operator's DENY", lambda: denied(source) == {(closed, "User:*")})
    mirror.create()

    for flags in (["--dry-run"], []):
        assert denied(source) == {(closed, "User:*")}
        evidence = mirror.move("cutover", *flags)
        assert {one["name"]: one["source_fenced"] for one in evidence["topics"]} == {orders: True, closed: True, public: False}
    assert raw.try_produce(source, orders, ["late"])["ErrorCode"] == code("TOPIC_AUTHORIZATION_FAILED")
    for topic in (orders, public):
        mirror.check_records(topic)
    assert not denied(target)

    target.restart()
    raw.produce(target, orders, numbers(5, 10))
    mirror.run("copy-back")
    mirror.await_same_ends(orders)
    assert denied(source) == {(closed, "User:*"), (orders, "User:shop")}
    mirror.move("rollback")
    assert denied(source) == {(closed, "User:*")}
    assert raw.produce(source, orders, ["again"]) == 10
