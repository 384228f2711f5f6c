"""The packaged crates of the Rust client."""
import re
import tempfile
from pathlib import Path

from .linked import manifests
from .tools import VERSION, cargo, run


def build(output: Path) -> list[Path]:
    """Packages semel-client, semel-sql and their parts. Cargo verifies each by building it from its package."""
    # Cargo also needs the packages of optional dependencies, which a client never uses.
    publishable = [crate.name for crate, manifest in manifests().items() if crate.is_semels and manifest["publish"] != []]
    tree = run("cargo", "tree", "--locked", "--package=semel-sql", "--edges=normal", "--prefix=none", "--color=never")
    files = [f"{name}-{VERSION}.crate" for name in sorted(set(re.findall(r"^semel-\S+", tree, re.M)))]
    # In a target directory that it knows, Cargo would verify against the earlier packages of the same version.
    with tempfile.TemporaryDirectory(dir=output) as target:
        cargo("package", "--locked", "--allow-dirty", f"--target-dir={target}", *(f"--package={name}" for name in publishable))
        return [(Path(target) / "package" / file).replace(output / file) for file in files]
