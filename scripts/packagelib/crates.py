"""The packaged crates of the Rust client."""
import re
import shutil
from pathlib import Path

from .linked import manifests, metadata
from .tools import VERSION, cargo, run


def build(output: Path) -> list[Path]:
    """Packages semel-client, semel-sql and their parts. Cargo verifies each by building it from its package."""
    # Cargo also needs the packages of optional dependencies, which a client never uses.
    publishable = [crate.name for crate, manifest in manifests().items() if crate.is_semels and manifest["publish"] != []]
    cargo("package", "--locked", "--allow-dirty", *(f"--package={name}" for name in publishable))
    tree = run("cargo", "tree", "--locked", "--package=semel-sql", "--edges=normal", "--prefix=none", "--color=never")
    files = [f"{name}-{VERSION}.crate" for name in sorted(set(re.findall(r"^semel-\S+", tree, re.M)))]
    return [shutil.copyfile(Path(metadata()["target_directory"]) / "package" / file, output / file) for file in files]
