"""A team's users, and its connections to the cluster."""
import json
import secrets
import ssl
import time
import urllib.request
from base64 import b64encode
from collections.abc import Iterable
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, TopicPartition

from tests.rig import CheckError
from tests.rig.wait import TIMEOUT_S

from .site import Site

# The longest that a round of work may take, with a host lost meanwhile.
STANDSTILL_S = 90


class Tenant:
    """Has the rights to the names that begin with its own. It can connect after its first `new_release`."""

    def __init__(self, site: Site, name: str) -> None:
        self.site, self.name, self.releases = site, name, 0
        self.users = [f"{name}-blue", f"{name}-green"]
        for user in self.users:
            for role in ["--producer", f"--transactional-id={name}-"], ["--consumer", f"--group={name}-"]:
                site.semel("acl", "grant", user, *role, f"--topic={name}-", "--prefixed")
            site.semel("quota", "set", f"--user={user}", "--produce=10MB")

    def new_release(self) -> None:
        """Changes to the user that was not in use, with a new password."""
        self.releases += 1
        self.user, self.password = self.users[self.releases % 2], secrets.token_hex(12)
        self.site.semel("user", "set", self.user, stdin=self.password)

    def connection(self) -> dict[str, object]:
        return {"bootstrap.servers": self.site.bootstrap, "security.protocol": "SASL_SSL", "ssl.ca.location": str(self.site.ca),
                "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": self.user, "sasl.password": self.password, "log_level": 0,
                "reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 3000}

    def https(self, url: str, body: object = None) -> Any:
        """A POST, or a GET if there is no body."""
        login = b64encode(f"{self.user}:{self.password}".encode()).decode()
        request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(),
                                         {"Content-Type": "application/json", "Authorization": f"Basic {login}"})
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}),
                                             urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.site.ca)))
        with opener.open(request, timeout=TIMEOUT_S) as response:
            return json.load(response)

    def read(self, topic: str, connection: dict[str, object] | None = None) -> list[Message]:
        """All committed records."""
        reader = Consumer((connection or self.connection()) | {"group.id": f"{self.name}-check", "enable.partition.eof": True})
        try:
            unread, found = set(reader.list_topics(topic, TIMEOUT_S).topics[topic].partitions), []
            reader.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unread])
            deadline = time.monotonic() + TIMEOUT_S
            while unread:
                if time.monotonic() > deadline:
                    raise CheckError(f"{topic} cannot be read to its end")
                polled = reader.consume(1000, 0.1)
                unread -= {one.partition() for one in polled if (error := one.error()) and error.code() == KafkaError._PARTITION_EOF}
                found += records(polled)
            return found
        finally:
            reader.close()


def records(polled: Iterable[Message]) -> list[Message]:
    """librdkafka retries whatever it reports here. If that does not help, the work stands still."""
    return [one for one in polled if not one.error()]
