"""Imported first by the Python commands beside it, so that they find the packages in tests/ and deploy/."""
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
