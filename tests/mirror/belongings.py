"""A team's ACLs and schema, which the source's administrator deletes once the team has moved."""
import json
from urllib.request import Request

from confluent_kafka.admin import AclBinding, AclBindingFilter, AclOperation, AclPermissionType, ResourcePatternType, ResourceType

from tests.rig import clients
from tests.rig.cluster import Cluster
from tests.rig.net import fetch

from .clusters import AUTHORIZER, FarKafka, registry_url

LITERAL, ALLOW = ResourcePatternType.LITERAL, AclPermissionType.ALLOW


def grant(source: FarKafka, topic: str) -> None:
    for kind in (ResourceType.TOPIC, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID):
        acl = AclBinding(kind, topic, LITERAL, f"User:{topic}", "*", AclOperation.DESCRIBE, ALLOW)
        clients.administer(source, lambda admin, acl=acl: admin.create_acls([acl]))
    body = json.dumps({"schema": json.dumps({"type": "enum", "name": "Order", "symbols": [topic.replace("-", "_")]})}).encode()
    fetch(Request(f"{source.registry}/subjects/{topic}-value/versions", body, {"Content-Type": "application/json"}))


def tidy(source: FarKafka, topic: str) -> None:
    assert clients.administer(source, lambda admin: admin.delete_acls([owned_by(topic)]))
    fetch(Request(f"{source.registry}/subjects/{topic}-value", method="DELETE"))


def check(target: Cluster, topics: list[str]) -> None:
    """ACLs are stored at any time, and listed only with an authorizer. With one, the mirror would need a login for the registry."""
    target.configure(AUTHORIZER)
    target.restart()
    for topic in topics:
        assert target.semel("acl", "list").count(f'"User:{topic}"') == 3, target.semel("acl", "list")
        assert json.loads(fetch(f"{registry_url(target)}/subjects/{topic}-value/versions")) == [1]
    for name in AUTHORIZER:
        del target.brokers[0].settings[name]
    target.restart()


def owned_by(topic: str) -> AclBindingFilter:
    return AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, f"User:{topic}", None, AclOperation.ANY, AclPermissionType.ANY)
