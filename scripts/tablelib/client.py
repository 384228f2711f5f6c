"""Sends each request to the broker that serves it, and retries through restarts. So the outcome of every request is known."""
import time
from collections.abc import Callable, Collection, Iterator
from typing import Any

from oraclelib.codec import Message
from oraclelib.connection import CLOSED, SILENT, Connection
from oraclelib.errors import NAMES

from .model import CheckError, Log

# Only a failure waits that long.
TIMEOUT_S = 90
GROUP, TRANSACTION = 0, 1
RETRIABLE = {
    CLOSED["ErrorCode"], SILENT["ErrorCode"], "CONCURRENT_TRANSACTIONS", "COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE",
    "LEADER_NOT_AVAILABLE", "NOT_CONTROLLER", "NOT_COORDINATOR", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
    "NOT_LEADER_OR_FOLLOWER", "OFFSET_NOT_AVAILABLE", "REQUEST_TIMED_OUT", "UNKNOWN_TOPIC_OR_PARTITION",
}
# A partition's leader, the coordinator of a group or a transactional id, a broker's address, or any broker.
Target = Log | tuple[int, str] | str | None


def attempts(goal: str | Callable[[], str]) -> Iterator[None]:
    """For a loop that is left when its goal is reached. Fails the run if that takes too long."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        yield
        time.sleep(0.02)
    raise CheckError(f"waited {TIMEOUT_S} s for {goal if isinstance(goal, str) else goal()}")


def errors(part: Any) -> set[str]:
    """The names of the errors at any depth of a response."""
    if isinstance(part, list):
        return {error for element in part for error in errors(element)}
    if isinstance(part, dict):
        return {NAMES.get(code, str(code)) for key, code in part.items() if key.endswith("ErrorCode") and code} | errors([*part.values()])
    return set()


class Client:
    def __init__(self, addresses: list[str], is_semel: bool) -> None:
        self.is_semel = is_semel
        self.connections = {address: Connection(address) for address in addresses}
        self.routes: dict[Target, str] = {}

    def call(self, target: Target, api: str, version: int, request: Message, allowed: Collection[str] = ()) -> Message:
        """An error that is neither retriable nor `allowed` fails the run."""
        failures: set[str] = set()
        for _ in attempts(lambda: f"{api} to {target}, which gets {failures or 'no route'}"):  # noqa: B023  (the latest)
            if not (address := self.routes.pop(target, None) or self.find(target)):
                continue
            response = self.send(address, api, version, request)
            failures = errors(response) - set(allowed)
            if not failures:
                break
            if failures - RETRIABLE:
                raise CheckError(f"{api} to {target} gets {failures}: {response}")
        if address:
            self.routes[target] = address
        return response

    def send(self, address: str, api: str, version: int, request: Message) -> Message:
        try:
            return self.connections[address].call(api, version, request, "tables")
        except OSError:
            return CLOSED

    def find(self, target: Target) -> str | None:
        if target is None:
            return next((address for address in self.connections if not errors(self.send(address, "ApiVersions", 0, {}))), None)
        if isinstance(target, str):
            return target
        if isinstance(target, tuple):
            return "{Host}:{Port}".format(**self.call(None, "FindCoordinator", 3, {"KeyType": target[0], "Key": target[1]}))
        metadata = self.metadata(None, target.topic)
        leaders = [one["LeaderId"] for one in metadata["Topics"][0]["Partitions"] if one["PartitionIndex"] == target.index]
        return next(("{Host}:{Port}".format(**broker) for broker in metadata["Brokers"] if broker["NodeId"] in leaders), None)

    def metadata(self, address: str | None, topic: str) -> Message:
        request = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False}
        return self.call(address, "Metadata", 12, request, ["UNKNOWN_TOPIC_OR_PARTITION", "LEADER_NOT_AVAILABLE"])
