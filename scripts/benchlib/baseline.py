"""`--baseline DIR`: another build of Semel as the second side, in place of Kafka."""
import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from .scenarios import Scenario

# Semel's pause varies little from kill to kill.
QUICK_KILLS = 5


def adapt(chosen: Sequence[Scenario], quick: bool) -> list[Scenario]:
    """The measures that can tell two builds apart, with the same number of rounds for both."""
    adapted = []
    for scenario in chosen:
        # This fleet differs from "cluster" only in Kafka's settings.
        if scenario.fleet == "tuned":
            continue
        if scenario.kills:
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
