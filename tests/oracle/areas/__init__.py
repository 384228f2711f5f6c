"""The kinds of sequences. Each area has requests that work on the same few topics, producers or groups."""
from collections.abc import Callable

from ..draw import Draw
from ..steps import Step
from . import cluster, groups, records, resources, security, settings, shares, streams, topics, transactions

AREAS: dict[str, Callable[[Draw], list[Step]]] = {
    "records": records.sequence,
    "retention": records.retention,
    "transactions": transactions.sequence,
    "classic": groups.classic,
    "consumer": groups.consumer,
    "migration": groups.migration,
    "patterns": groups.patterns,
    "shares": shares.sequence,
    "streams": streams.sequence,
    "topics": topics.sequence,
    "settings": settings.sequence,
    "security": security.sequence,
    "cluster": cluster.sequence,
    "resources": resources.sequence,
}
