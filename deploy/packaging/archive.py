"""The files of an installation, and their archive."""
import gzip
import platform
import re
import shutil
import tarfile
from pathlib import Path

from . import licences
from .linked import bill_of_materials
from .tools import PROGRAMS, ROOT, VERSION, run, source_time

COMPLETIONS = {
    "bash": "share/bash-completion/completions/semel",
    "zsh": "share/zsh/site-functions/_semel",
    "fish": "share/fish/vendor_completions.d/semel.fish",
}


def place(path: Path) -> Path:
    """The path, once its directory exists."""
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


def copy_manual(documents: Path) -> None:
    """The manual with its examples, and every file that it links to, at their paths in the repository."""
    built = [name for name in (ROOT / "docs/examples/.gitignore").read_text().splitlines() if not name.startswith("#")]
    shutil.copytree(ROOT / "docs", documents / "docs", ignore=shutil.ignore_patterns(*built))
    for name in "proto", "helm/semel/dashboards":
        shutil.copytree(ROOT / name, documents / name)
    for name in "README.md", "CHANGELOG.md", "SECURITY.md", "helm/semel/alerts.yaml", "helm/semel/values.yaml":
        shutil.copyfile(ROOT / name, place(documents / name))
    for page in list(documents.rglob("*.md")):
        for link in re.findall(r"\]\(([^\s)#:]+)[#)]", page.read_text()):
            linked = (ROOT / page.parent.relative_to(documents) / link).resolve()
            if linked.is_file():
                shutil.copyfile(linked, place(documents / linked.relative_to(ROOT)))
    # The map of the code links to sources, which are not packaged.
    code_map = documents / "crates/ARCHITECTURE.md"
    text = re.sub(r"\[([^\]]+)\]\(([^\s)#:]+)[^)]*\)", lambda link: link[0] if (code_map.parent / link[2]).exists() else link[1],
                  code_map.read_text())
    code_map.write_text(text)


def stage(programs: Path, prefix: Path) -> None:
    """Lays out everything as it lies below /usr or /usr/local."""
    for program in PROGRAMS:
        run("strip", "--strip-debug", "-o", place(prefix / "bin" / program), programs / program)
        place(prefix / f"share/sbom/{program}.cdx.json").write_text(bill_of_materials(program))
    run(programs / "semel", "man", prefix / "share/man/man1")
    for shell, path in COMPLETIONS.items():
        place(prefix / path).write_text(run(programs / "semel", "completion", shell, "--output=text"))
    documents = prefix / "share/doc/semel"
    licences.write(PROGRAMS, documents)
    copy_manual(documents)
    for example in (ROOT / "deploy").glob("*.toml"):
        shutil.copyfile(example, place(documents / "examples" / example.name))
    for unit in (ROOT / "deploy/systemd").glob("*.service"):
        shutil.copyfile(unit, place(prefix / "lib/systemd/system" / unit.name))
    shutil.copyfile(ROOT / "deploy/systemd/sysusers.conf", place(prefix / "lib/sysusers.d/semel.conf"))
    for entry in prefix.rglob("*"):
        entry.chmod(0o755 if entry.is_dir() or entry.parent == prefix / "bin" else 0o644)


def build(prefix: Path, output: Path, compresses: bool) -> Path:
    def normalise(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid, entry.gid, entry.uname, entry.gname, entry.mtime = 0, 0, "root", "root", source_time()
        return entry

    name = f"semel-{VERSION}-{platform.machine()}-linux"
    path = output / f"{name}.tar.gz"
    with gzip.GzipFile(path, "wb", 9 if compresses else 0, mtime=0) as file, tarfile.open(fileobj=file, mode="w") as archive:
        archive.add(prefix, name, filter=normalise)
    return path
