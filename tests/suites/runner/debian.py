"""Fetches the upstream source of a Debian package. As a program: PACKAGE VERSION DIR."""
import re
import sys
from pathlib import Path

from tests.rig import run


def source(home: Path, package: str, version: str) -> Path:
    """Fetches with package lists of its own, so that the system's need not name sources."""
    apt, log = home / "apt", home / "log"
    for folder in ("sources", "lists/partial", "unpacked"):
        (apt / folder).mkdir(parents=True, exist_ok=True)
    for file in [*Path("/etc/apt").glob("sources.list"), *Path("/etc/apt/sources.list.d").glob("debian.*")]:
        (apt / "sources" / file.name).write_text(re.sub(r"^(Types: )?deb(?=\s)", r"\1deb-src", file.read_text(), flags=re.M))
    get = ["apt-get", "-q", "-oDir::Etc::SourceList=/dev/null", f"-oDir::Etc::SourceParts={apt}/sources",
           f"-oDir::State::Lists={apt}/lists", f"-oDir::Cache={apt}"]
    archive = f"{package}_{version}.orig.tar.[gx]z"
    if not any(apt.glob(archive)):
        run.must([*get, "update"], log)
        run.must([*get, "source", "--download-only", package], log, cwd=apt)
    run.must(["tar", "xf", next(apt.glob(archive), archive), "-C", "unpacked", "--strip-components=1"], log, cwd=apt)
    return apt / "unpacked"


if __name__ == "__main__":
    source(Path(sys.argv[3]), sys.argv[1], sys.argv[2])
