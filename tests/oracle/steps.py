"""A sequence is a list of steps: requests that stand for the same thing on any broker.

What a broker chooses (ids, epochs) is a `Ref` to what that broker last said. Every name begins with `OWN`, which each replay replaces
with a prefix of its own. So a sequence follows from its seed alone, and any part of it can be sent again to the same brokers.
"""
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from tests.rig.wire.codec import Message

OWN = "§"
PREFIX_LENGTH = 8


@dataclass(frozen=True)
class Ref:
    """The latest `what` of a topic, producer or member, plus `delta`. `Session.resolve` has the kinds."""

    what: str
    of: str = ""
    delta: int = 0

    def __repr__(self) -> str:
        return f"<{self.what}{' of ' if self.of else ''}{self.of}{f' {self.delta:+}' if self.delta else ''}>"


@dataclass(frozen=True)
class Embedded:
    """A structure of the consumer protocol, which travels as bytes behind its version."""

    schema: str
    version: int
    body: Message


@dataclass(frozen=True)
class Step:
    """One request of `actor`, a producer or member that learns from the response.

    With `until`, the request waits for work in the background: it is repeated until that holds of Kafka's response, and Semel's agrees.
    """

    api: str
    version: int
    body: Message
    actor: str = ""
    until: Callable[[Message], bool] | None = None
    # Whether Kafka has answered it with an error, once it is sent.
    failed: bool = False
    # What is compared of Kafka's response, once it has come.
    answer: Message | None = None

    def __str__(self) -> str:
        return f"{self.api} v{self.version}{' by ' if self.actor else ''}{self.actor}{' (repeated)' if self.until else ''} {self.body}"


def structures(value: Any) -> Iterator[Message]:
    """Every structure in a message, the message first."""
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list):
        for element in value:
            yield from structures(element)


def values(message: Message, *names: str) -> list[Any]:
    """The values of the fields of these names, at any depth."""
    return [structure[name] for structure in structures(message) for name in names if name in structure]
