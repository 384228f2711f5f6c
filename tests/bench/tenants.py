"""A tenant's latency beside a throttled one. The cluster and the load are those of tests/neighbours."""
import json
import tempfile
from collections.abc import Callable, Sequence

from tests.rig import ROOT

from .servers import Semel


class Programs(Semel):
    """Only names a build."""

    def start(self) -> None:
        """Each round starts a node of its own, on which nobody is throttled yet."""


def round_of(build: Programs, run: Callable[[Sequence[object]], str], quick: bool) -> dict[str, float]:
    with tempfile.TemporaryDirectory(dir=build.folder) as work:
        output = run(["env", f"--chdir={ROOT}", ROOT / ".tools/grpc/bin/python", "-m", "tests.neighbours", "latency", build.programs,
                      "--work", work, *([] if quick else ["--full"])])
    return dict(json.loads(output.splitlines()[0]))
