"""A tenant's latency beside a throttled one. The cluster and the load are those of tests/neighbours."""
import json
import tempfile
from collections.abc import Callable, Sequence

from .servers import ROOT, Semel


class Programs(Semel):
    """Only names a build."""

    def start(self, fresh: bool = False) -> None:
        """Each round starts a node of its own, on which nobody is throttled yet."""


def round_of(build: Programs, run: Callable[[Sequence[object]], str], quick: bool) -> dict[str, float]:
    with tempfile.TemporaryDirectory(dir=build.data.parent) as work:
        output = run([ROOT / ".tools/grpc/bin/python", ROOT / "tests/neighbours", "latency", build.program("semel").parent,
                      "--work", work, *([] if quick else ["--full"])])
    return dict(json.loads(output.splitlines()[0]))
