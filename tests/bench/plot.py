"""Draws the manual's comparison with Kafka: python3 -m tests.bench.plot bench-results/FILE.json... > docs/reference/performance.svg"""
import json
import math
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

LABELS, PANEL, ROW, TOP = 270, 280, 24, 58
# Pixels for each factor of two, so that twice and half are equally long.
OCTAVE = 52
AHEAD, BEHIND = "#1b6ca8", "#c8611a"
TITLES = ("Throughput: Semel / Kafka", "Work per CPU second: Semel / Kafka")


def ratios(result: dict[str, Any]) -> tuple[float, float]:
    """Above 1, Semel is ahead."""
    fields = ("commits_per_s", "cpu_ms_per_commit") if result["measure"]["workers"] else ("mb_per_s", "cpu_s_per_gb")
    rate, cost = (result["summary"][field]["ratios"]["semel / kafka"] for field in fields)
    return rate, 1 / cost


def text(x: float, y: float, words: str, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{words}</text>'


def panel(middle: float, title: str, values: list[float]) -> Iterator[str]:
    yield text(middle, 20, title, "middle")
    for tick in (0.25, 0.5, 1, 2, 4):
        x = middle + OCTAVE * math.log2(tick)
        yield text(x, TOP - 14, f"{tick:g}", "middle")
        yield f'<path d="M{x:.0f} {TOP - 8}v{ROW * len(values) + 8}" stroke="{"#444" if tick == 1 else "#ddd"}"/>'
    for row, value in enumerate(values):
        length, y = OCTAVE * math.log2(value), TOP + ROW * row
        color, shift, anchor = (AHEAD, 4, "start") if value >= 1 else (BEHIND, -4, "end")
        yield f'<rect x="{middle + min(length, 0):.0f}" y="{y}" width="{abs(length):.0f}" height="16" fill="{color}"/>'
        yield text(middle + length + shift, y + 13, f"{value:.2f}", anchor)


def draw(rows: dict[str, tuple[float, float]]) -> Iterator[str]:
    width, height = LABELS + 2 * PANEL, TOP + ROW * len(rows) + 8
    yield f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="sans-serif" font-size="13">'
    yield '<rect width="100%" height="100%" fill="white"/>'
    yield from (text(12, TOP + ROW * row + 13, name) for row, name in enumerate(rows))
    for index, title in enumerate(TITLES):
        yield from panel(LABELS + PANEL * (index + 0.5), title, [values[index] for values in rows.values()])
    yield "</svg>"


def main(paths: list[str]) -> None:
    """A later file's measure replaces an earlier one's."""
    results = {name: result for path in paths for name, result in json.loads(Path(path).read_text())["workloads"].items()}
    rows = {name: ratios(result) for name, result in results.items() if name.startswith(("limit-", "commits-"))}
    if not rows:
        sys.exit("name results of scripts/bench that have limit-* or commits-* measures")
    print(*draw(rows), sep="\n")


if __name__ == "__main__":
    main(sys.argv[1:])
