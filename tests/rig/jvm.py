"""Jars from Maven's repository, and JVMs that are cheap to start."""
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from . import run

# The second compiler and a parallel collector would only cost time in a run of a minute.
JAVA = ("java", "-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.showDateTime=true")
LOGGER = "org.slf4j:slf4j-simple:1.7.36"


def fetch_jars(folder: Path, artifacts: Sequence[str], log: Path, without: Sequence[str] = ()) -> None:
    """Puts each GROUP:ARTIFACT:VERSION and its dependencies, but for the artifacts in `without`, into `folder`."""
    stamp, pom, wanted = Path(f"{folder}.done"), Path(f"{folder}.xml"), repr((artifacts, without))
    if stamp.exists() and stamp.read_text() == wanted:
        return
    stamp.unlink(missing_ok=True)
    shutil.rmtree(folder, ignore_errors=True)
    dependency = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"
    dependencies = "".join(dependency.format(*artifact.split(":")) for artifact in artifacts)
    pom.write_text("<project><modelVersion>4.0.0</modelVersion><groupId>semel</groupId><artifactId>classpath</artifactId>"
                   f"<version>1</version><packaging>pom</packaging><dependencies>{dependencies}</dependencies></project>")
    run.must(["mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={folder}", "-DincludeScope=runtime",
              f"-DexcludeArtifactIds={','.join(without)}"], log)
    stamp.write_text(wanted)


def build(home: Path, source: Path, artifacts: Sequence[str], log: Path) -> None:
    """Compiles a program of one file against those artifacts."""
    fetch_jars(home / "libs", artifacts, log)
    built = home / f"classes/{source.stem}.class"
    if not built.exists() or built.stat().st_mtime < max(source.stat().st_mtime, (home / "libs.done").stat().st_mtime):
        run.must(["javac", "-proc:none", "-cp", f"{home}/libs/*", "-d", built.parent, source], log)


def command(home: Path, *arguments: object) -> list[object]:
    """A JVM with the jars and classes of `home`."""
    return [*JAVA, "-cp", f"{home}/classes:{home}/libs/*", *arguments]


def properties(file: Path, settings: Mapping[str, object]) -> Path:
    file.write_text("".join(f"{name}={value}\n".replace("\\", "\\\\") for name, value in settings.items()))
    return file
