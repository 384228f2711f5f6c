"""Running programs, and finding those of .tools."""
import os
import pathlib
import re
import shutil
import subprocess
import sys
from typing import NoReturn

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent


def version():
    """Semel's own."""
    return re.search(r'^\[workspace\.package\][^[]*?^version = "(.+)"', (ROOT / "Cargo.toml").read_text(), re.M)[1]


def programs():
    """The folder of Semel's programs."""
    return pathlib.Path(os.environ.get("SEMEL_BIN_DIR") or ROOT / "target/release").absolute()


def fail(text) -> NoReturn:
    sys.exit(f"kube: {text}")


def skip(reason: str) -> None:
    """Reports a check that cannot run here. With CI=true that is a failure."""
    if os.environ.get("CI") == "true":
        fail(f"CI skips nothing: {reason}")
    print(f"kube: SKIPPED: {reason}")


def run(*words, check=True, **options):
    """A program's standard output. Ends this one with all that it said if it fails, unless told not to check."""
    words = [str(word) for word in words]
    done = subprocess.run(words, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options)
    if check and done.returncode:
        fail(f"{' '.join(words)} failed ({done.returncode}):\n{done.stdout}{done.stderr}")
    return done.stdout if check else done


def tool(name):
    """A program by name: as scripts/tools installs it, or from the PATH. None if it is not to be had, which in CI is a failure."""
    installed = ROOT / ".tools/bin" / name
    if not installed.exists() and not shutil.which(name):
        done = subprocess.run([ROOT / "scripts/tools", name], stdout=sys.stderr)
        if done.returncode and os.environ.get("CI") == "true":
            fail(f"CI needs {name}, and it could not be installed")
    return installed if installed.exists() else shutil.which(name)
