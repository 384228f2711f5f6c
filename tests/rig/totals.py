"""Totals.java: running totals in Kafka Streams, exactly once."""
import subprocess
from pathlib import Path

from . import ROOT
from .jvm import JAVA

GROUP, INPUT, OUTPUT = "streams-app", "streams-input", "streams-output"
REPARTITION, CHANGELOG = f"{GROUP}-totals-repartition", f"{GROUP}-totals-changelog"
LIBS = ROOT / ".tools/kafka-tests/libs/*"


def build(classes: Path) -> None:
    subprocess.run(["javac", "-proc:none", "-cp", LIBS, "-d", classes, Path(__file__).with_name("Totals.java")], check=True)


def command(classes: Path, bootstrap: str, data: Path, names: tuple[str, str, str] = (GROUP, INPUT, OUTPUT)) -> list[object]:
    return [*JAVA, f"-Djava.io.tmpdir={data}", f"-Dlog4j2.configurationFile={ROOT}/.tools/kafka/log4j2-warn.yaml",
            "-cp", f"{classes}:{LIBS}", "Totals", bootstrap, data / "state", *names]
