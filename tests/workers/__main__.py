"""Tests of the Python package, and of queue workers in four languages. `scripts/tools wheel` installs their interpreter.

    .tools/wheel/bin/python -m tests.workers PROGRAMS SCENARIO...
"""
import argparse
import tempfile
import time
from pathlib import Path

from . import decisions, drains, handlers, installation, kills, logins, publishing

SCENARIOS = {
    "decisions": decisions.run, "publishing": publishing.run, "handlers": handlers.run, "logins": logins.run, "drains": drains.run,
    "examples": drains.run_examples, "wheel": installation.from_the_wheel, "git": installation.from_a_git_url,
    "released": installation.from_the_last_release, "kills": kills.run_briefly, "restore": kills.run_with_a_restore,
}

parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("programs", type=Path, help="the directory of Semel's programs")
parser.add_argument("scenarios", nargs="+", choices=SCENARIOS)
parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the logs and data in DIR")
options = parser.parse_args()
for name in options.scenarios:
    with tempfile.TemporaryDirectory() as scratch:
        folder, began = (options.keep or Path(scratch)).absolute() / name, time.monotonic()
        folder.mkdir(parents=True)
        SCENARIOS[name](folder, options.programs.absolute())
        print(f"{name}: passed in {time.monotonic() - began:.1f} s", flush=True)
