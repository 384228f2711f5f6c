"""A comparison of variants on one build of Semel, in alternating rounds, and its report."""
import os
import shutil
import statistics
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, ClassVar

Figures = dict[str, float]
# By variant.
Rounds = dict[str, list[Figures]]


@dataclass(frozen=True)
class Bound:
    """A must or an aim: on a variant's median, or on its ratio to the first variant's."""

    variant: str
    field: str
    value: float
    is_upper: bool
    is_ratio: bool = True
    kind: str = "must"


@dataclass(frozen=True)
class Comparison:
    kind: ClassVar[str] = "once"
    fleet: ClassVar[str] = "once"

    name: str
    about: str
    # Starts and stops its own brokers. Its argument is the `run.Run`.
    measure: Callable[[Any], Rounds]
    bounds: tuple[Bound, ...] = ()
    quick: bool = True
    # Lines for the report, from the `run.Run`.
    notes: Callable[[Any], Iterable[str]] = lambda _: ()


def alternate(run: Any, variants: dict[str, Callable[[int], Figures]], bytes_written: int) -> Rounds:
    """Each variant goes first in turn, and is given the round's number."""
    names = list(variants)
    rounds: Rounds = {name: [] for name in names}
    for number in range(run.rounds):
        first = number % len(names)
        for name in names[first:] + names[:first]:
            os.sync()
            with run.memory.lent(bytes_written):
                rounds[name].append(variants[name](number))
    return rounds


def run_all(comparisons: Iterable[Comparison], run: Any, results: dict[str, Any]) -> None:
    for comparison in comparisons:
        result: dict[str, Any] = {"about": comparison.about, "notes": [], "rounds": {}, "targets": [], "errors": {}}
        results["once"][comparison.name] = result
        try:
            result["notes"] = list(comparison.notes(run))
            result["rounds"] = comparison.measure(run)
            result["targets"] = list(targets(comparison, result["rounds"]))
        except (RuntimeError, OSError, ValueError, SystemExit) as error:
            result["errors"] = {"semel": str(error)}
        finally:
            shutil.rmtree(run.work, ignore_errors=True)
        print(f"{comparison.name}: {result['errors'] or 'done'}", file=sys.stderr, flush=True)


def median(rounds: list[Figures], field: str) -> float:
    return statistics.median(figures[field] for figures in rounds)


def targets(comparison: Comparison, rounds: Rounds) -> Iterator[dict[str, Any]]:
    first = next(iter(rounds))
    for bound in comparison.bounds:
        value = median(rounds[bound.variant], bound.field) / (median(rounds[first], bound.field) if bound.is_ratio else 1)
        what = f"{bound.kind}: {comparison.name} {bound.field}, {bound.variant}" + (f" / {first}" if bound.is_ratio else "")
        is_met = value <= bound.value if bound.is_upper else value >= bound.value
        yield {"what": what, "value": value, "bound": bound.value, "at_most": bound.is_upper, "met": is_met}


def short(value: float) -> str:
    return f"{value:.4g}" if value < 1000 else f"{value:.0f}"


def show(results: dict[str, Any]) -> None:
    for name, result in results.items():
        print(f"\n{name}: {result['about']}", *result["notes"], "median [least to most], and the ratio to the first variant", sep="\n  ")
        rounds: Rounds = result["rounds"]
        for field in dict.fromkeys(field for got in rounds.values() for field in got[0]):
            having = {variant: got for variant, got in rounds.items() if field in got[0]}
            base = median(next(iter(having.values())), field)
            for variant, got in having.items():
                values, middle = [figures[field] for figures in got], median(got, field)
                spread = f"{short(middle)} [{short(min(values))} to {short(max(values))}]"
                print(f"  {field:16} {variant:16} {spread:32} {f'{middle / base:.2f}' if base else '-'}")
        for error in result["errors"].values():
            print(f"  FAILED: {error}")
