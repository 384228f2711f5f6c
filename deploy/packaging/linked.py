"""The crates that each program links, by Cargo's own answer."""
import functools
import json
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .tools import ROOT, VERSION, run


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str

    @property
    def purl(self) -> str:
        return f"pkg:cargo/{self.name}@{self.version}"

    @property
    def licence(self) -> str:
        """An SPDX expression. Cargo still allows "MIT/Apache-2.0"."""
        return re.sub(r"\s*/\s*", " OR ", manifests()[self]["license"] or "")

    @property
    def repository(self) -> str:
        return manifests()[self]["repository"] or ""

    @property
    def directory(self) -> Path:
        return Path(manifests()[self]["manifest_path"]).parent

    @property
    def is_semels(self) -> bool:
        return manifests()[self]["source"] is None


Graph = dict[Crate, set[Crate]]


@functools.cache
def metadata() -> Any:
    return json.loads(run("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform=host-tuple"))


@functools.cache
def manifests() -> dict[Crate, Any]:
    found = {Crate(package["name"], package["version"]): package for package in metadata()["packages"]}
    semel = found[Crate("semel", VERSION)]
    # Not every program has a package of its name.
    return {Crate(target["name"], VERSION): semel for target in semel["targets"]} | found


@functools.cache
def dependencies() -> Graph:
    """Direct dependencies as the programs are built. `cargo metadata` would add macros, and what only tests turn on."""
    tree = run("cargo", "tree", "--locked", "--package=semel", "--edges=normal,no-proc-macro", "--prefix=depth", "--color=never")
    graph: Graph = {}
    path: list[Crate] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.M):
        crate = Crate(name, version)
        path[int(depth):] = [crate]
        graph.setdefault(crate, set())
        if len(path) > 1:
            graph[path[-2]].add(crate)
    return graph


def linked(program: str) -> Graph:
    """A program and all that it links. The package `semel` has every program, and a service links what its few lines name."""
    root = Crate(program, VERSION)
    graph = dict(dependencies())
    if program != "semel":
        folder = ROOT / "crates/semel/src/bin"
        source = (folder / f"{program}.rs").read_text()
        source += "".join((folder / module).read_text() for module in re.findall(r'#\[path = "(.+)"\]', source))
        named = {crate for crate in graph[Crate("semel", VERSION)] if re.search(rf"\b{crate.name.replace('-', '_')}::", source)}
        graph[root] = graph.get(root, set()) | named - {root}
    found: Graph = {}
    waiting = [root]
    while waiting:
        if (crate := waiting.pop()) not in found:
            found[crate] = graph[crate]
            waiting += graph[crate]
    return found


@functools.cache
def checksums() -> dict[Crate, str | None]:
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    return {Crate(package["name"], package["version"]): package.get("checksum") for package in locked}


def bill_of_materials(program: str) -> str:
    """CycloneDX 1.5, as JSON."""

    def component(crate: Crate) -> dict[str, object]:
        made: dict[str, object] = {"type": "library", "bom-ref": crate.purl, "purl": crate.purl, "name": crate.name}
        made["version"] = crate.version
        if crate.licence:
            made["licenses"] = [{"expression": crate.licence}]
        if checksum := checksums().get(crate):
            made["hashes"] = [{"alg": "SHA-256", "content": checksum}]
        return made

    root, graph = Crate(program, VERSION), linked(program)
    bill = {
        "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
        "metadata": {"component": {**component(root), "type": "application"}},
        "components": [component(crate) for crate in sorted(graph) if crate != root],
        "dependencies": [{"ref": crate.purl, "dependsOn": sorted(one.purl for one in graph[crate])} for crate in sorted(graph)],
    }
    return json.dumps(bill, indent=1, sort_keys=True) + "\n"
