#!/usr/bin/env python3
"""Prints the checks for .ci/run, one on each line, with tabs between its name and its arguments.

  .ci/plan.py             all checks
  .ci/plan.py OLD NEW     those for the files that differ between two commits or trees
"""
import json
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RULES = tomllib.loads((ROOT / ".config/changes.toml").read_text())
WHOLE = [[name] for name in ("deny", "protos", "build", "lint", "clippy", "all", "more")]
PROGRAMS, SIMULATOR, END_TO_END = "semel", "semel-sim", "semel-tests"


@dataclass(frozen=True)
class Package:
    name: str
    folder: str
    dependencies: frozenset[str]
    dev_dependencies: frozenset[str]


@dataclass
class Selection:
    checks: set[str] = field(default_factory=set)
    # Packages whose libraries have changed, and those of which only the tests have.
    libraries: set[str] = field(default_factory=set)
    tested: set[str] = field(default_factory=set)
    # nextest's filters of end-to-end tests.
    filters: set[str] = field(default_factory=lambda: {RULES["filters"]["always"]})


def output(*command: str) -> str:
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        sys.exit(done.returncode)
    return done.stdout


def workspace() -> list[Package]:
    """Nested packages come before those around them."""
    packages = [
        Package(one["name"], f"{Path(one['manifest_path']).resolve().parent.relative_to(ROOT)}/",
                frozenset(used["name"] for used in one["dependencies"] if used["kind"] != "dev"),
                frozenset(used["name"] for used in one["dependencies"] if used["kind"] == "dev"))
        for one in json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))["packages"]]
    return sorted(packages, key=lambda one: -len(one.folder))


def with_dependents(names: set[str], packages: list[Package]) -> set[str]:
    more = names | {one.name for one in packages if one.dependencies & names}
    return names if more == names else with_dependents(more, packages)


def includers() -> dict[str, set[str]]:
    """For each file that Rust code includes from another folder, the files that do so."""
    found: dict[str, set[str]] = {}
    for line in output("git", "grep", "--untracked", "-oE", r'(include(_str|_bytes)?!\(|#\[path = )"\.\./[^"]+', "--", "*.rs").splitlines():
        source, included = line.split(":")[0], line.split('"')[1]
        found.setdefault(str((ROOT / source).parent.joinpath(included).resolve().relative_to(ROOT)), set()).add(source)
    return found


def modules(names: Iterable[str]) -> set[str]:
    return {f"test(/^{name}::/)" for name in names}


def users_of(module: str) -> set[str]:
    """A module of tests/e2e, and those that may use its helpers."""
    folder = ROOT / "tests/e2e"
    pattern = re.compile(rf"crate::(\{{[^;]*)?\b{module}\b")
    return {module} | {path.relative_to(folder).parts[0].removesuffix(".rs") for path in folder.rglob("*.rs")
                       if pattern.search(path.read_text())}


def add(selection: Selection, path: str, packages: list[Package]) -> bool:
    """Adds the checks of one file. False if nothing says what depends on it."""
    if path.endswith(".rs"):
        selection.checks.add("clippy")
    elif path.endswith("Cargo.toml"):
        selection.checks |= {"clippy", "deny"}
    elif not path.endswith(".md"):
        selection.checks.add("lint")
    rules = [rule for rule in RULES["files"] if any(fnmatchcase(path, pattern) for pattern in rule["paths"].split())]
    for rule in rules:
        selection.checks.update(rule.get("checks", "").split())
        selection.libraries.update(rule.get("packages", "").split())
        selection.filters |= {rule["filter"]} if "filter" in rule else set()
    if package := next((one for one in packages if path.startswith(one.folder) and one.name != END_TO_END), None):
        is_test = re.search(r"(^|/|_)tests(/|\.rs$)|proptest-regressions", path.removeprefix(package.folder))
        (selection.tested if is_test else selection.libraries).add(package.name)
    elif (module := re.match(r"tests/e2e/(\w+)", path)) and module[1] != "main":
        selection.filters |= modules(users_of(module[1]))
    else:
        return bool(rules)
    return True


def plan(paths: Iterable[str]) -> list[list[str]]:
    packages, selection, included = workspace(), Selection(), includers()
    for path in paths:
        if not add(selection, path, packages):
            print(f"{path} can affect any check, so all of them run", file=sys.stderr)
            return [*WHOLE, ["simulator"], ["kube"]]
        for source in included.get(path, ()):
            selection.tested.add(next(one.name for one in packages if source.startswith(one.folder)))
    rebuilt = with_dependents(selection.libraries, packages)
    tested = selection.tested | rebuilt | {one.name for one in packages if one.dev_dependencies & rebuilt}
    if rebuilt:
        selection.filters.add(RULES["filters"]["libraries"])
    if PROGRAMS in rebuilt:
        selection.filters.add(RULES["filters"]["main-paths"])
    for patterns, names in RULES["crates"].items():
        if any(fnmatchcase(name.removeprefix("semel-"), pattern) for name in selection.libraries for pattern in patterns.split()):
            selection.filters |= modules(names.split())
    checks = [[name] for name in sorted(selection.checks | ({"simulator"} if SIMULATOR in tested else set()))]
    if units := sorted(tested - {SIMULATOR, END_TO_END}):
        checks.append(["unit", *(word for name in units for word in ("-p", name))])
    if documented := sorted(tested - {SIMULATOR}):
        checks.append(["doc", *documented])
    return [*checks, ["e2e", "-E", " | ".join(sorted(selection.filters))]]


def main(trees: list[str]) -> None:
    checks = WHOLE
    if trees:
        paths = output("git", "diff", "--name-only", "--no-renames", "-z", "--end-of-options", *trees, "--").split("\0")[:-1]
        print(f"files that differ from {trees[0][:12]}: {len(paths)}", file=sys.stderr)
        checks = plan(paths) if paths else []
    for check in checks:
        print(*check, sep="\t")


if __name__ == "__main__":
    main(sys.argv[1:])
