"""The licences that go with the programs."""
import functools
import re
import shutil
import textwrap
from collections.abc import Iterable
from pathlib import Path

from .linked import Crate, dependencies, linked
from .tools import ROOT, fail, run

NOTICE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.I)
INTRODUCTION = """\
Semel's programs link the crates below, unchanged. The source of each, also of those under the MPL, is on https://crates.io under its
name and version.
"""


def notices(crate: Crate) -> list[str]:
    """The licences and notices in its package, with those of the C code that it bundles."""
    files = [path for path in crate.directory.rglob("*") if NOTICE.match(path.name) and path.is_file() and path.suffix != ".rs"]
    return [path.read_text(errors="replace").strip() for path in sorted(files)]


@functools.cache
def texts(crate: Crate) -> list[str]:
    if own := notices(crate):
        return own
    if "Apache-2.0" in crate.licence.split(" OR "):
        return [(ROOT / "LICENSE").read_text().strip()]
    # Some repositories package their licence with only one of their crates.
    for other in sorted(dependencies()):
        if crate.repository and (other.repository, other.licence) == (crate.repository, crate.licence) and (shared := notices(other)):
            return shared
    fail(f"{crate.name} {crate.version} ({crate.licence}) has no licence text, nor has another crate of its repository")


def write(programs: Iterable[str], directory: Path) -> None:
    """Writes Semel's licence, those of the crates that the programs link, and those of Rust's standard library."""
    crates = sorted({crate for program in programs for crate in linked(program) if not crate.is_semels})
    users: dict[str, list[str]] = {}
    for crate in crates:
        for text in dict.fromkeys(texts(crate)):
            users.setdefault(text, []).append(f"{crate.name}@{crate.version}")
    parts = [INTRODUCTION, *(f"{crate.name} {crate.version}: {crate.licence}" for crate in crates)]
    for text, names in users.items():
        parts += ["", "=" * 100, textwrap.fill(", ".join(names), 100, break_on_hyphens=False), "=" * 100, "", text]
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "THIRD-PARTY-LICENSES").write_text("\n".join(parts) + "\n")
    shutil.copyfile(ROOT / "LICENSE", directory / "LICENSE")
    standard = Path(run("rustc", "--print=sysroot").strip()) / "share/doc/rust/COPYRIGHT-library.html"
    if not standard.is_file():
        fail(f"{standard} is missing, which has the licences of Rust's standard library: use a toolchain from rustup")
    shutil.copyfile(standard, directory / "RUST-LICENSES.html")
