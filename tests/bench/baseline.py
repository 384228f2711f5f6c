"""`--baseline DIR`: another build of Semel as the second side, in place of Kafka."""
import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from .scenarios import Scenario
from .workload.measures import Measure

# Semel's pause varies little from kill to kill.
QUICK_KILLS = 5


def adapt(chosen: Sequence[Scenario | Measure], quick: bool) -> list[Scenario | Measure]:
    """The measures that can tell two builds apart, with the same number of rounds for both."""
    adapted: list[Scenario | Measure] = []
    for scenario in chosen:
        # These differ from other measures only in Kafka's settings.
        if scenario.equal_durability if isinstance(scenario, Measure) else scenario.fleet == "tuned":
            continue
        # The other build may have no console.
        if scenario.kind == "console":
            continue
        if isinstance(scenario, Scenario) and scenario.kills:
            kills = QUICK_KILLS if quick else scenario.kills["semel"]
            adapted.append(replace(scenario, kills={"semel": kills, "baseline": kills}))
        else:
            adapted.append(scenario)
    if not adapted:
        raise SystemExit("the chosen measures vary only Kafka's settings, and --baseline leaves Kafka out")
    return adapted


def check_programs(directory: Path) -> None:
    """Fails before the first measure, and not in the middle of a run, if the build is incomplete."""
    if not directory.is_dir():
        raise SystemExit(f"--baseline: {directory} is not a directory")
    missing = [name for name in ("semel", "semel-broker", "semel-controller") if not os.access(directory / name, os.X_OK)]
    if missing:
        raise SystemExit(f"--baseline: {directory} lacks the programs {', '.join(missing)}")
