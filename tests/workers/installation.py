"""Installs the package into an empty environment, and runs the manual's workers there. pip takes what it needs from .tools/wheels."""
import re
import shutil
import subprocess
import sys
import tomllib
import venv
from pathlib import Path

from tests.rig import ROOT
from tests.rig.process import ENVIRONMENT

from .queues import dev, results

OFFLINE = ENVIRONMENT | {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(ROOT / ".tools/wheels")}
LAST_RELEASE = ROOT / ".tools/last-release"


def version(root: Path) -> str:
    return tomllib.loads((root / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def from_the_wheel(folder: Path, programs: Path) -> None:
    """`scripts/tools wheel` has built it with scripts/package."""
    python = install(folder, ROOT / f".tools/wheel/dist/semel-{version(ROOT)}-py3-none-any.whl")
    check_worker(folder, programs, python, ROOT / "README.md", "An exactly-once program")
    # An application's own stubs stay importable.
    (folder / "semel/v1").mkdir(parents=True)
    (folder / "semel/v1/log_pb2.py").touch()
    run(folder, python, "-c", "import semel.v1.log_pb2; semel.Client")


def from_a_git_url(folder: Path, programs: Path) -> None:
    """The repository has the work tree's files, which may not be committed yet."""
    repository = folder / "repository"
    listed = run(ROOT, "git", "ls-files", "-co", "--exclude-standard", ":(glob)*", "proto", "crates/python", "docs/reference/python.md")
    for name in listed.splitlines():
        if (ROOT / name).is_file():
            (repository / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, repository / name)
    for words in "init", "add .", "-c user.name=test -c user.email=test@localhost -c commit.gpgsign=false commit -m test":
        run(repository, "git", *words.split())
    check_worker(folder, programs, install(folder, f"git+{repository.as_uri()}"), ROOT / "docs/reference/python.md", "asyncio")


def from_the_last_release(folder: Path, programs: Path) -> None:
    """`scripts/tools lastrelease` has unpacked its sources."""
    python = install(folder, LAST_RELEASE, LAST_RELEASE)
    for page, heading in ("README.md", "An exactly-once program"), ("docs/reference/python.md", "asyncio"):
        (folder / heading).mkdir()
        check_worker(folder / heading, programs, python, LAST_RELEASE / page, heading)


def run(folder: Path, *command: object) -> str:
    environment = {name: value for name, value in OFFLINE.items() if not name.startswith("GIT_")}
    done = subprocess.run([str(word) for word in command], cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def install(folder: Path, source: object, root: Path = ROOT) -> Path:
    venv.create(folder / "venv", symlinks=True)
    python = folder / "venv/bin/python"
    run(folder, sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", source)
    [package] = folder.glob("venv/lib/*/site-packages/semel")
    assert (package / "py.typed").exists() and package.with_name(f"semel-{version(root)}.dist-info").exists()
    return python


def check_worker(folder: Path, programs: Path, python: Path, page: Path, heading: str) -> None:
    """Only the address differs from the page."""
    code = re.search(rf"\n## {heading}\n.*?```python\n(.*?)```", page.read_text(), re.S)[1]
    with dev(folder, programs) as (node, client):
        node.semel("topic", "create", "orders", "invoices")
        client.create_queue("billing", "orders")
        node.semel("produce", "orders", stdin='{"order": 1, "total": 80}\n')
        assert code.count("127.0.0.1:9190") == 1
        (folder / "worker.py").write_text(code.replace("127.0.0.1:9190", node.grpc))
        worker = node.add("worker", python, "worker.py")
        assert results(node, "invoices", 1) == [{"order": 1, "due": 80}]
        assert (worker.stop(), worker.output()) == (0, ""), worker.output()
