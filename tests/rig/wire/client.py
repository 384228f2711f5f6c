"""Sends each request to the broker that serves it, and retries through restarts. So the outcome of every request is known."""
import itertools
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any

from .. import CheckError
from ..wait import TIMEOUT_S, until
from .codec import Message
from .connection import CLOSED, SILENT, Connection
from .errors import NAMES

GROUP, TRANSACTION = 0, 1
NO_RESPONSE = {CLOSED["ErrorCode"], SILENT["ErrorCode"]}
RETRIABLE = NO_RESPONSE | {
    "CONCURRENT_TRANSACTIONS", "COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE",
    "LEADER_NOT_AVAILABLE", "NOT_CONTROLLER", "NOT_COORDINATOR", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
    "NOT_LEADER_OR_FOLLOWER", "OFFSET_NOT_AVAILABLE", "REQUEST_TIMED_OUT", "UNKNOWN_TOPIC_OR_PARTITION",
}


@dataclass(eq=False)
class Partition:
    topic: str
    index: int = 0

    def __str__(self) -> str:
        return f"{self.topic}-{self.index}"


# A partition's leader, the coordinator of a group or a transactional id, a broker's address, or any broker.
Target = Partition | tuple[int, str] | str | None


def errors(part: Any) -> set[str]:
    """The names of the errors at any depth of a response."""
    if isinstance(part, list):
        return {error for element in part for error in errors(element)}
    if isinstance(part, dict):
        return {NAMES.get(code, str(code)) for key, code in part.items() if key.endswith("ErrorCode") and code} | errors([*part.values()])
    return set()


class Client:
    """For one thread. A request for any broker goes to them in turn."""

    def __init__(self, bootstrap: str, timeout_s: float = TIMEOUT_S) -> None:
        self.addresses, self.timeout_s = bootstrap.split(","), timeout_s
        self.turns = itertools.cycle(self.addresses)
        self.connections: dict[str, Connection] = {}
        self.routes: dict[Target, str] = {}

    def call(self, target: Target, api: str, version: int, request: Message, allowed: Collection[str] = ()) -> Message:
        """An error that is neither retriable nor `allowed` fails the run."""
        response = self.retry(target, api, version, request, lambda found: set() < found.difference(allowed) <= RETRIABLE)
        if failures := errors(response).difference(allowed):
            raise CheckError(f"{api} to {target} gets {failures}: {response}")
        return response

    def retry(self, target: Target, api: str, version: int, request: Message, is_retried: Callable[[set[str]], object]) -> Message:
        """The first response whose errors are not retried."""
        found: set[str] = set()

        def attempt() -> Message | None:
            nonlocal found
            if not (address := self.routes.pop(target, None) or self.find(target)):
                return None
            response = self.send(address, api, version, request)
            found = errors(response)
            if found & NO_RESPONSE or is_retried(found):
                return None
            self.routes[target] = address
            return response

        return until(lambda: f"{api} to {target or 'any broker'}, which gets {found or 'no route'}", attempt, 0.02, self.timeout_s)

    def send(self, address: str, api: str, version: int, request: Message) -> Message:
        try:
            return self.connections.setdefault(address, Connection(address)).call(api, version, request, "rig")
        except OSError:
            return CLOSED

    def find(self, target: Target) -> str | None:
        if isinstance(target, Partition):
            return self.leaders(target.topic).get(target.index)
        if isinstance(target, tuple):
            return "{Host}:{Port}".format(**self.call(None, "FindCoordinator", 3, {"KeyType": target[0], "Key": target[1]}))
        return target or next(self.turns)

    def leaders(self, topic: str) -> dict[int, str | None]:
        """Their addresses by partition. Empty if the topic does not exist."""
        response = self.metadata(None, topic)
        brokers = {broker["NodeId"]: "{Host}:{Port}".format(**broker) for broker in response["Brokers"]}
        return {partition["PartitionIndex"]: brokers.get(partition["LeaderId"]) for partition in response["Topics"][0]["Partitions"]}

    def metadata(self, address: str | None, topic: str) -> Message:
        """In the last version that Kafka 2.8 has."""
        request = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False}
        return self.call(address, "Metadata", 11, request, ["UNKNOWN_TOPIC_OR_PARTITION", "LEADER_NOT_AVAILABLE"])

    def close(self) -> None:
        for connection in self.connections.values():
            connection.close()
