"""The names of Kafka's error codes, from Semel's table of them. Codes are compared as numbers."""
import re

from .. import ROOT

TABLE = ROOT / "crates/base/kafka-wire/src/error_code.rs"
CODES = {name: int(number) for number, name in re.findall(r'(?m)^\s*(-?\d+) \w+ "([A-Z_]+)"', TABLE.read_text())}
NAMES = {number: name for name, number in CODES.items()}


def code(name: str) -> int:
    return CODES[name]
