"""Starts, queries and disturbs servers for the Python tests and the benchmark, on loopback. Start reading at `cluster`."""
import importlib
import os
import site
from collections.abc import Mapping
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = Path(os.environ.get("SEMEL_BIN_DIR") or ROOT / "target/release").absolute()
Settings = Mapping[str, object]


class CheckError(RuntimeError):
    """A check has failed, or cannot be made."""


def binary(name: str) -> Path:
    return PROGRAMS / name


def library(module: str) -> Any:
    """Imports a module of the environment that `scripts/tools python` installs, from any interpreter."""
    for folder in ROOT.glob(".tools/clients/lib/python*/site-packages"):
        site.addsitedir(str(folder))
    return importlib.import_module(module)
