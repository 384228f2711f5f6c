"""Requests about the cluster as a whole. None changes it: they only validate, or name nodes and directories that don't exist."""
import uuid

from ..draw import Draw
from ..steps import OWN, Step
from . import records
from .topics import create_both

DIRECTORY = uuid.UUID(int=1 << 100)
# The levels of metadata.version are each broker's own.
FEATURES = ("transaction.version", "group.version", "share.version", "streams.version", "eligible.leader.replicas.version", "kraft.version")


def sequence(draw: Draw) -> list[Step]:
    return [create_both(draw),
            *draw.mix(24, {api_versions: 2, describe_cluster: 2, find_coordinator: 4, records.produce: 1, describe_dirs: 3, move_replica: 1,
                           describe_quorum: 2, change_voters: 2, unregister_broker: 1, log_in: 2, update_features: 4})]


def api_versions(draw: Draw) -> Step:
    return draw.step("ApiVersions", {"ClientSoftwareName": draw.mostly("oracle", "a b", "-a", "a.b-c"),
                                     "ClientSoftwareVersion": draw.mostly("1.0", "1.0+x"), "ClusterId": draw.mostly(None, "other"),
                                     "NodeId": draw.mostly(-1, 0, 7)})


def describe_cluster(draw: Draw) -> Step:
    return draw.step("DescribeCluster", {"IncludeClusterAuthorizedOperations": draw.chance(0.5), "EndpointType": draw.mostly(1, 0, 2, 3),
                                         "IncludeFencedBrokers": draw.chance(0.5)})


def find_coordinator(draw: Draw) -> Step:
    key = draw.mostly(f"{OWN}g", "", f"{OWN}g:AAAAAAAAAAAAAAAAAAAAEQ:0")
    return draw.step("FindCoordinator", {"Key": key, "KeyType": draw.mostly(draw.pick(0, 1), 2, 3), "CoordinatorKeys": [key, f"{OWN}h"]})


def describe_dirs(draw: Draw) -> Step:
    return draw.exact("DescribeLogDirs", {"Topics": [{"Topic": draw.topic(), "Partitions": [draw.partition()]}]})


def move_replica(draw: Draw) -> Step:
    topics = [{"Name": draw.topic(), "Partitions": [draw.partition()]}]
    return draw.step("AlterReplicaLogDirs", {"Dirs": [{"Path": draw.pick("/absent", "absent"), "Topics": topics}]})


def describe_quorum(draw: Draw) -> Step:
    return draw.step("DescribeQuorum", {"Topics": [{"TopicName": draw.mostly("__cluster_metadata", f"{OWN}a"),
                                                    "Partitions": [{"PartitionIndex": draw.mostly(0, 1)}]}]})


def change_voters(draw: Draw) -> Step:
    voter = {"ClusterId": "other", "VoterId": 7, "VoterDirectoryId": DIRECTORY}
    if draw.chance(0.5):
        return draw.step("RemoveRaftVoter", voter)
    return draw.step("AddRaftVoter", {**voter, "TimeoutMs": 1000, "Listeners": []})


def unregister_broker(draw: Draw) -> Step:
    return draw.step("UnregisterBroker", {"BrokerId": draw.pick(7, -1)})


def update_features(draw: Draw) -> Step:
    """Version 0 cannot only validate, so it asks for a level that no feature has."""
    validates = draw.chance(0.7)
    updates = [{"Feature": draw.mostly(name, "unknown.version", ""), "MaxVersionLevel": draw.pick(0, 1, 1, 2, 3, -1) if validates else 100,
                "AllowDowngrade": draw.chance(0.5), "UpgradeType": draw.mostly(draw.pick(1, 2, 3), 0, 4)} for name in draw.some(FEATURES)]
    body = {"FeatureUpdates": draw.mostly(updates, [], updates[:1] * 2), "ValidateOnly": validates}
    return draw.exact("UpdateFeatures", body, first=int(validates))


def log_in(draw: Draw) -> Step:
    """On a listener that has no logins."""
    if draw.chance(0.5):
        return draw.step("SaslHandshake", {"Mechanism": draw.pick("PLAIN", "SCRAM-SHA-256", "unknown")})
    return draw.step("SaslAuthenticate", {"AuthBytes": b""})
