"""The seeded choices that sequences are made of."""
import random
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

from tests.rig.wire.codec import NUMBERS, Field, Message, schema

from .steps import OWN, Ref, Step

T = TypeVar("T")

TOPICS = (f"{OWN}a", f"{OWN}b")
# A short time would make the outcome a race, and so would a member id that the broker draws. A replica's id would make the client a
# follower, and other resources are shared by all sequences. Kafka never answers a Produce whose records are null.
NEVER_BENT = {"TimeoutMs", "timeoutMs", "MaxWaitMs", "MinBytes", "SessionTimeoutMs", "RebalanceTimeoutMs", "TransactionTimeoutMs",
              "RetentionTimeMs", "ReplicaId", "BrokerId", "ResourceName", "ResourceType", "EntityName", "EntityType", "MemberId", "Records"}
# The empty name is valid for these, and would be shared by all sequences.
NEVER_EMPTIED = {"GroupId", "Groups", "GroupIds", "GroupsNames"}
# Kafka counts a protocol that a member names twice as that of two members, and the group never agrees on one again.
NEVER_REPEATED = {"Protocols"}


class Draw:
    """Draws one sequence. `oddness` is how often a choice is an unusual one: some sequences have none, so that they get far."""

    def __init__(self, seed: int, versions: dict[str, range]) -> None:
        self.random = random.Random(seed)
        self.versions = versions
        self.oddness = self.pick(0.0, 0.03, 0.08, 0.2)
        self.is_odd = False
        # What a client keeps to for its lifetime.
        self.fetches_by_id, self.implicit_transactions = self.chance(0.5), self.chance(0.5)
        self.static_members = self.pick((), (), ("c1", "m1"), ("c1", "c2", "m1", "m2", "~m"))
        # Those who may commit offsets, if the sequence has a group.
        self.members: tuple[str, ...] = ()
        self.classic_members: tuple[str, ...] = ()

    def pick(self, *choices: T) -> T:
        return self.random.choice(choices)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def mostly(self, usual: Any, *unusual: Any) -> Any:
        return self.pick(*unusual) if self.odd(self.oddness) else usual

    def odd(self, probability: float) -> bool:
        """At most once in a request: of two errors in it, a broker may name either."""
        if self.is_odd or not self.chance(probability):
            return False
        self.is_odd = True
        return True

    def some(self, choices: Sequence[T], least: int = 1, most: int = 2) -> list[T]:
        return self.random.sample(choices, self.random.randint(least, min(most, len(choices))))

    def mix(self, count: int, weights: dict[Callable[[Draw], Step], int]) -> list[Step]:
        return [make(self) for make in self.random.choices(list(weights), list(weights.values()), k=count)]

    def topic(self) -> str:
        return str(self.mostly(self.pick(*TOPICS), f"{OWN}absent", f"{OWN}no name"))

    def partition(self) -> int:
        return int(self.mostly(self.pick(0, 0, 1), 2, -1))

    def step(self, api: str, body: Message, actor: str = "", first: int = 0, last: int = 99) -> Step:
        """The request in one of its versions from `first` to `last`, now and then with one field bent."""
        bend = self.odd(self.oddness)
        step = self.exact(api, body, actor, first, last)
        if bend and (places := list(bendable(schema(f"{api}Request").fields, step.body, step.version))):
            structure, field = self.pick(*places)
            structure[field.name] = self.pick(*bent(field, structure[field.name], step.version))
        return step

    def exact(self, api: str, body: Message, actor: str = "", first: int = 0, last: int = 99) -> Step:
        self.is_odd = False
        versions = [version for version in self.versions[api] if first <= version <= last]
        version = versions[-1] if self.chance(0.25) else self.pick(*versions)
        return Step(api, version, project(schema(f"{api}Request").fields, body, version), actor)


def named(topic: str, field: str = "Name") -> Message:
    """A topic for any version: by name and by id."""
    return {field: topic, "TopicId": Ref("id", topic)}


def project(fields: tuple[Field, ...], body: Message, version: int) -> Message:
    """A copy without the fields that this version lacks."""
    if unknown := set(body) - {field.name for field in fields}:
        raise ValueError(f"no version has the fields {sorted(unknown)}")
    kept = {}
    for field in fields:
        if field.name in body and version in field.versions:
            value = body[field.name]
            if value is None and version not in field.nullable:
                continue
            if field.fields and isinstance(value, list):
                value = [project(field.fields, element, version) for element in value]
            elif field.fields and isinstance(value, dict):
                value = project(field.fields, value, version)
            kept[field.name] = value
    return kept


def bendable(fields: tuple[Field, ...], body: Message, version: int) -> Iterator[tuple[Message, Field]]:
    for field in fields:
        if field.name in body and field.name not in NEVER_BENT:
            value = body[field.name]
            if bent(field, value, version):
                yield body, field
            for element in value if isinstance(value, list) else [value]:
                if isinstance(element, dict):
                    yield from bendable(field.fields, element, version)


def bent(field: Field, value: Any, version: int) -> list[Any]:
    """Values that the schema allows and few clients send."""
    null = [None] if version in field.nullable else []
    if field.array:
        is_repeatable = value and isinstance(value, list) and field.name not in NEVER_REPEATED
        return [*null, [], *([[*value, value[0]]] if is_repeatable else [])]
    if field.type == "string" and field.name not in NEVER_EMPTIED:
        return [*null, ""]
    if field.type in NUMBERS and field.type.startswith("int") and not isinstance(value, Ref):
        return [-1, 0, 100]
    return null
