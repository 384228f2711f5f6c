"""The wheel of the Python package."""
import sys
from pathlib import Path

from .tools import ROOT, VERSION, run


def build(output: Path) -> Path:
    """pip fetches the build tools that pyproject.toml names."""
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", f"--wheel-dir={output}", ROOT)
    return output / f"semel-{VERSION}-py3-none-any.whl"
