"""How long the console's pages wait for their data, with 10,000 partitions and 10,000 groups."""
import http.client
import json
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tests.rig import binary
from tests.rig.shapes import Dev

from .servers import Server

# Each group has offsets in so many partitions.
GROUPS, OFFSETS = 10_000, 10
# Half of the partitions are in one topic, and the others fill the first page of topics.
WIDE, TOPICS, PARTITIONS = 5_000, 50, 100
# What each page asks for when it opens. A browser asks at the same time, and this one after the other.
PAGES = {
    "overview_ms": ["cluster", "health", "shards", "traffic"],
    "topics_ms": ["topics"],
    "topic_ms": ["topic?name=wide", "topic/groups?name=wide"],
    "records_ms": ["records?topic=topic-0"],
    "groups_ms": ["groups"],
    "groups_by_lag_ms": ["groups?sort=lag&desc=true"],
}


class Node(Server):
    """`semel dev`, with its console."""

    shape = Dev(flags=(), listeners=["console"])

    def get(self, path: str) -> Any:
        connection = http.client.HTTPConnection(self.node.listeners["console"], timeout=60)
        try:
            connection.request("GET", f"/api/{path}")
            response = connection.getresponse()
            body = response.read()
        finally:
            connection.close()
        if response.status != 200:
            raise RuntimeError(f"/api/{path}: {response.status} {body[:300]!r}")
        return json.loads(body)


def fill(node: Node, run: Callable[[Sequence[object]], str]) -> None:
    """Makes the topics, with records in the narrow ones and groups that lag in them."""
    raw = binary("raw-load")

    def narrow(topic: str) -> None:
        run([raw, "create", node.address, topic, "--partitions", PARTITIONS])
        run([raw, "produce", node.address, topic, "--partitions", PARTITIONS, "--record", 100, "--batch", 2000, "--bytes", 400_000])
        run([binary("coordinator-load"), "offsets", node.address, topic, "--groups", GROUPS // TOPICS, "--partitions", OFFSETS,
             "--seconds", 0])

    with ThreadPoolExecutor(25) as pool:
        list(pool.map(narrow, [f"topic-{number}" for number in range(TOPICS)]))
    run([raw, "create", node.address, "wide", "--partitions", WIDE])
    partitions, groups = node.get("cluster")["partitions"], node.get("groups")["total"]
    if (partitions, groups) != (WIDE + TOPICS * PARTITIONS, GROUPS):
        raise RuntimeError(f"the console sees {partitions} partitions and {groups} groups")


def round_of(node: Node) -> dict[str, float]:
    """Milliseconds for each page, and for the slowest."""
    group = node.get("groups?limit=1")["rows"][0]["id"]
    took = {}
    for page, paths in {**PAGES, "group_ms": [f"group?id={group}", f"explain?kind=group&name={group}"]}.items():
        begin = time.monotonic()
        for path in paths:
            node.get(path)
        took[page] = (time.monotonic() - begin) * 1000
    return {**took, "slowest_ms": max(took.values())}
