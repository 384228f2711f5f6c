"""The side `semel-acls`: an authorizer with 10,000 ACLs, of which the load's principal needs one. It is no super user."""
import struct
from collections.abc import Iterator
from contextlib import closing
from typing import NamedTuple

from tests.rig.wire.codec import Reader
from tests.rig.wire.connection import Connection

from ..servers import Server

SIDE = "semel-acls"
COUNT = 10_000
# CPU with the ACLs over CPU without an authorizer.
RATIO_MAX = 1.03

AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
PRINCIPAL = "User:ANONYMOUS"
# What the topics of all measures begin with.
PREFIX = "workload-"
PER_REQUEST = 1000

# Kafka's numbers.
CREATE_ACLS, CLUSTER_AUTHORIZATION_FAILED = 30, 31
TOPIC, LITERAL, PREFIXED, ALL, READ, WRITE, DENY, ALLOW = 2, 3, 4, 2, 3, 4, 2, 3


class Acl(NamedTuple):
    """Of a topic, for every host."""

    name: str
    pattern_type: int
    principal: str
    operation: int
    permission: int

    def encode(self) -> bytes:
        return (bytes([TOPIC]) + string(self.name) + bytes([self.pattern_type]) + string(self.principal) + string("*")
                + bytes([self.operation, self.permission]))


def rules() -> Iterator[Acl]:
    """As near to the load's decisions as they can be without deciding them."""
    yield Acl(PREFIX, PREFIXED, PRINCIPAL, ALL, ALLOW)
    for number in range(1, COUNT):
        other = f"User:application-{number}"
        yield [
            Acl(PREFIX[:1 + number // 5 % len(PREFIX)], PREFIXED, other, READ, ALLOW),
            Acl("*", LITERAL, other, WRITE, DENY),
            Acl(f"{PREFIX}1b-{number}-", PREFIXED, PRINCIPAL, WRITE, DENY),
            Acl(f"{PREFIX}1b-{number}", LITERAL, PRINCIPAL, READ, ALLOW),
            Acl(f"topic-{number}", LITERAL, other, READ, ALLOW),
        ][number % 5]


def start(server: Server) -> None:
    """Starts a `servers.Semel` twice: the principal is a super user only while it creates the ACLs."""
    server.configure({"authorizer.class.name": AUTHORIZER, "super.users": PRINCIPAL})
    server.start()
    acls = list(rules())
    for first in range(0, COUNT, PER_REQUEST):
        if codes := create(server.address, acls[first:first + PER_REQUEST]) - {0}:
            raise RuntimeError(f"CreateAcls failed with the error codes {sorted(codes)}")
    server.stop()
    server.configure({"super.users": "User:admin"})
    server.start()
    if create(server.address, acls[:1]) != {CLUSTER_AUTHORIZATION_FAILED}:
        raise RuntimeError("the ACLs are not enforced: the load's principal may create more")


def create(address: str, acls: list[Acl]) -> set[int]:
    """The error codes of a CreateAcls request of version 1. Kafka's schemas may not be installed."""
    request = struct.pack(">hhi", CREATE_ACLS, 1, 0) + string("bench") + struct.pack(">i", len(acls)) + b"".join(map(Acl.encode, acls))
    with closing(Connection(address, 60)) as connection:
        # It begins with the correlation id and the throttle time.
        response = Reader(connection.exchange(request)[8:])
    codes = set()
    for _ in range(response.number("i")):
        codes.add(response.number("h"))
        response.take(max(response.number("h"), 0))
    return codes


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()
