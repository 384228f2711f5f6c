"""What must not keep growing, measured each day, and the page of plots."""
import html
import os
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median

from .site import Site

MIB = 1 << 20
# A gauge has grown if it ends so many times as high as it was once retention had set in, plus the slack of its unit.
GROWTH = 1.5
SLACK = {"KiB": 256, "MiB": 2, "MiB of memory": 12, "files": 40, "objects": 60, "lines a day": 20, "a second": 5, "seconds": 2,
         "names a day": 3}
Series = list[tuple[int, float]]


class Gauges:
    def __init__(self, site: Site) -> None:
        self.site = site
        # By name and unit.
        self.series: dict[tuple[str, str], Series] = defaultdict(list)
        self.totals: dict[str, float] = defaultdict(float)

    def note(self, name: str, unit: str, value: float) -> None:
        self.series[name, unit].append((self.site.clock.day, value))

    def increase(self, name: str, total: float) -> float:
        before, self.totals[name] = self.totals[name], total
        return total - before

    def measure(self, seconds: float, log_lines: int) -> None:
        site, gateway = self.site, self.site.bucket.gateway
        for role in dict.fromkeys(node.role for node in site.nodes):
            nodes = [node for node in site.nodes if node.role == role]
            self.note(f"{role}: memory", "MiB of memory", max(node.memory("RssAnon") for node in nodes) / MIB)
            self.note(f"{role}: open files", "files", max(len(os.listdir(node.proc("fd"))) for node in nodes))
            self.note(f"{role}: start-up", "seconds", max(node.ready_s for node in nodes))
            if any(found := [file_sizes(node.data) for node in nodes]):
                self.note(f"{role}: stored files", "files", max(map(len, found)))
                self.note(f"{role}: disk", "MiB", max(map(sum, found)) / MIB)
        self.note("log", "lines a day", log_lines)
        self.note("store: requests", "a second", self.increase("requests", gateway.requests.total()) / seconds)
        self.note("store: downloads", "MiB", self.increase("downloads", gateway.downloaded) / MIB)
        self.note("store: deleted claims", "names a day", self.increase("claims", gateway.deleted_claims))
        if site.clock.day % 3 == 0:
            sizes = site.bucket.minio.sizes()
            for part in "backup/cuts", "backup/data", "tiered", "claims":
                own = [size for key, size in sizes.items() if f"/{part}/" in key]
                self.note(f"store: {part}", "objects", len(own))
                self.note(f"store: size of {part}", "MiB", sum(own) / MIB)

    def growing(self, days: int) -> list[str]:
        """Compares the last third of the time with the one before. The store is swept after restarts, so there the low points count."""
        found = []
        for (name, unit), series in self.series.items():
            level = low_point if name.startswith("store: ") else median
            before, after = (level([value for day, value in series if third < day * 3 / days <= third + 1]) for third in (1, 2))
            if after > before * GROWTH + SLACK[unit]:
                found.append(f"{name} has grown from {before:.1f} to {after:.1f} {unit}")
        return found

    def write_page(self, path: Path, title: str, events: Sequence[tuple[int, str]]) -> None:
        days = max(self.site.clock.day, 1)
        marks = "".join(f'<line x1="{day / days * 300:.1f}" x2="{day / days * 300:.1f}" y2="100"><title>day {day}: {name}</title></line>'
                        for day, name in events)
        figures = []
        for (name, unit), series in self.series.items():
            top = max(value for _, value in series) or 1
            points = " ".join(f"{day / days * 300:.1f},{100 - value / top * 98:.1f}" for day, value in series)
            figures.append(f'<figure><figcaption><b>{html.escape(name)}</b><br>0 to {top:.4g} {unit}, day 0 to {days}</figcaption>'
                           f'<svg viewBox="0 0 300 101">{marks}<polyline points="{points}"/></svg></figure>')
        path.write_text(
            f"<!doctype html><meta charset=utf-8><title>A year of Semel</title><style>{STYLE}</style><h1>{html.escape(title)}</h1>"
            f"<p>Grey lines mark restarts, a replaced host and the store's bad days. A role's value is that of its highest node.</p>"
            f"<main>{''.join(figures)}</main>")


STYLE = ("body{font:14px sans-serif;margin:2em}main{display:grid;grid-template-columns:repeat(auto-fill,minmax(300px,1fr));gap:1.5em}"
         "figure{margin:0}svg{border-bottom:1px solid #888}line{stroke:#ddd}polyline{fill:none;stroke:#1760b5;stroke-width:1.2}")


def low_point(values: Sequence[float]) -> float:
    return sorted(values)[len(values) // 10]


def file_sizes(folder: Path, suffix: str = "") -> list[int]:
    """The space that each file with this suffix takes."""
    sizes = []
    for parent, _, names in os.walk(folder):
        for name in (name for name in names if name.endswith(suffix)):
            with suppress(FileNotFoundError):
                sizes.append(os.stat(f"{parent}/{name}").st_blocks * 512)
    return sizes
