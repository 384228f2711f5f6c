"""Running the tools that make packages."""
import functools
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import NoReturn

ROOT = Path(__file__).resolve().parent.parent.parent
PROGRAMS = ["semel", "semel-broker", "semel-controller", "semel-transaction-coordinator", "semel-group-coordinator", "semel-registry"]
VERSION: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def fail(text: str) -> NoReturn:
    sys.exit(f"{Path(sys.argv[0]).name}: {text}")


def run(*command: str | Path, cwd: Path = ROOT) -> str:
    """A program's standard output; its standard error is shown only if it fails."""
    words = [str(word) for word in command]
    if not shutil.which(words[0]):
        fail(f"{words[0]} is missing or not executable")
    done = subprocess.run(words, cwd=cwd, text=True, capture_output=True, check=False)
    if done.returncode:
        fail(f"{' '.join(words)} failed ({done.returncode}):\n{done.stdout}{done.stderr}")
    return done.stdout


def cargo(*words: str) -> None:
    """Runs a long command of Cargo's with its progress shown."""
    if subprocess.run(["cargo", *words], cwd=ROOT, stdout=sys.stderr, check=False).returncode:
        fail(f"cargo {words[0]} failed")


@functools.cache
def source_time() -> int:
    """The time of every packaged file, so that the same programs give the same package: the commit's, or SOURCE_DATE_EPOCH."""
    given = os.environ.get("SOURCE_DATE_EPOCH") or (run("git", "log", "-1", "--format=%ct") if (ROOT / ".git").exists() else "0")
    if not given.strip().isdecimal():
        fail(f"SOURCE_DATE_EPOCH is {given!r}; expected seconds since 1970")
    return int(given)
