"""A run: sequence after sequence, and the report of what they covered and found."""
import itertools
import shutil
import tempfile
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from . import brokers, known, reduce
from .areas import AREAS
from .draw import Draw
from .replay import Outcome, Pair

# Groups and transactional ids pile up, and would make listings slow and timeouts of earlier sequences frequent.
SEQUENCES_PER_PAIR = 1500
SEEDS_SHOWN = 20


@dataclass(frozen=True)
class Plan:
    """The run ends with the seeds or with the seconds, whichever comes first."""

    seeds: range
    seconds: float
    areas: list[str]
    reduce_seconds: float
    trace: bool


@dataclass
class Tally:
    """The counters are of sequences, but for `sent`. `seeds` has those of each kind that is not listed."""

    sequences: int = 0
    versions: dict[str, range] = field(default_factory=dict)
    sent: Counter[tuple[str, int]] = field(default_factory=Counter)
    listed: Counter[str] = field(default_factory=Counter)
    unexplained: Counter[str] = field(default_factory=Counter)
    unrepeatable: Counter[str] = field(default_factory=Counter)
    seeds: dict[str, list[int]] = field(default_factory=dict)


def area_of(seed: int) -> str:
    return list(AREAS)[seed % len(AREAS)]


def run(plan: Plan) -> bool:
    """Whether every difference is listed. If not, the brokers' logs stay."""
    tally, began = Tally(), time.monotonic()
    in_time = itertools.takewhile(lambda _: time.monotonic() - began < plan.seconds, plan.seeds)
    seeds = (seed for seed in in_time if area_of(seed) in plan.areas)
    work = Path(tempfile.mkdtemp(prefix="semel-oracle-"))
    for first in seeds:
        with brokers.started(work) as pair:
            tally.versions = pair.versions
            for seed in itertools.chain([first], itertools.islice(seeds, SEQUENCES_PER_PAIR - 1)):
                try_seed(pair, seed, plan, tally)
    if tally.unexplained:
        print(f"The brokers' logs are in {work}")
    else:
        shutil.rmtree(work)
    report(tally, time.monotonic() - began)
    return tally.sequences > 0 and not tally.unexplained


def try_seed(pair: Pair, seed: int, plan: Plan, tally: Tally) -> None:
    outcome = pair.replay(AREAS[area_of(seed)](Draw(seed, pair.versions)), trace=plan.trace)
    tally.sequences += 1
    tally.sent.update((step.api, step.version) for step in outcome.sent)
    tally.listed.update(outcome.listed.keys())
    kinds = list(dict.fromkeys(found.kind() for found in outcome.unexplained))
    for kind in kinds:
        tally.seeds.setdefault(kind, []).append(seed)
    if new := next((kind for kind in kinds if kind not in tally.unexplained), None):
        if not reduce.is_repeatable(pair, outcome.sent, new):
            tally.unrepeatable[new] += 1
            print(f"Seed {seed} ({area_of(seed)}) differed, but not in every slow replay: {outcome.unexplained[0]}", flush=True)
            return
        show(seed, reduce.reduce(pair, outcome, new, plan.reduce_seconds))
    tally.unexplained.update(kinds)


def show(seed: int, outcome: Outcome) -> None:
    print(f"Seed {seed} ({area_of(seed)}) differs:", *(f"    {step}" for step in outcome.sent),
          *(f"  {found.step.api} {found}" for found in outcome.unexplained[:12]), sep="\n", flush=True)


def report(tally: Tally, seconds: float) -> None:
    print("Requests sent, and the versions that both brokers advertise:")
    for api, versions in sorted(tally.versions.items()):
        missed = [version for version in versions if not tally.sent[api, version]]
        count = sum(tally.sent[api, version] for version in versions)
        print(f"{count:8} {api} {versions[0]}-{versions[-1]}{f', but not {missed}' if missed and count else ''}")
    for title, counts in (("Listed in the manual", tally.listed), ("Not in every replay", tally.unrepeatable),
                          ("Unexplained", tally.unexplained)):
        if counts:
            print(f"{title}, with the number of sequences:")
        for kind, count in counts.most_common():
            print(f"{count:8} {kind}", *(["- seeds", *tally.seeds[kind][:SEEDS_SHOWN]] if kind in tally.seeds else []))
    print(f"oracle: {tally.sequences} sequences of {tally.sent.total()} requests in {seconds:.0f} s; "
          f"{len({api for api, _ in tally.sent})} of {len(tally.versions)} kinds, {len(tally.sent)} of "
          f"{sum(map(len, tally.versions.values()))} versions; differences: {len(tally.listed)} of the {len(known.ROWS)} listed, "
          f"{len(tally.unrepeatable)} not in every replay, {len(tally.unexplained)} unexplained")
