"""The values of the last release's chart still work: each is still known, and each released file still renders the same objects."""
import json
import pathlib
import re
import subprocess
from collections.abc import Iterator
from typing import Any

from . import chart
from .tools import ROOT, fail

RELEASED_CHART: pathlib.Path = ROOT / ".tools/last-release/helm/semel"


def values_of(schema: dict[str, Any], root: dict[str, Any], path: str = "") -> Iterator[str]:
    """Every value that a JSON schema names, and every word that one may be."""
    if reference := schema.get("$ref"):
        target = root
        for name in reference.removeprefix("#/").split("/"):
            target = target[name]
        yield from values_of(target, root, path)
    for part in (*schema.get("allOf", ()), *schema.get("anyOf", ()), *schema.get("oneOf", ())):
        yield from values_of(part, root, path)
    yield from (f"{path} takes {json.dumps(word)}" for word in schema.get("enum", ()))
    for name, child in schema.get("properties", {}).items():
        yield f"{path}.{name}"
        if isinstance(child, dict):
            yield from values_of(child, root, f"{path}.{name}")


def objects_in(rendered: str) -> Iterator[str]:
    """Kind and name of each object: an upgrade deletes one that is no longer rendered."""
    for document in re.split(r"^---\n", rendered, flags=re.MULTILINE):
        kind = re.search(r"^kind: (\S+)", document, flags=re.MULTILINE)
        name = re.search(r'^  name: "?([^\s"]+)', document, flags=re.MULTILINE)
        if kind and name:
            yield f"{kind[1]} {name[1]}"


def offered(folder: pathlib.Path) -> set[str]:
    """The values that a chart knows, and the objects that it renders for each released file."""
    schema = json.loads((folder / "values.schema.json").read_text())
    lines = set(values_of(schema, schema))
    for values in RELEASED_CHART / "values.yaml", *sorted(RELEASED_CHART.glob("tests/values/*.yaml")):
        # Only a running release keeps an external listener that needs no login: exposure.py.
        words = ["--set=networkPolicy.open=true"] if folder == chart.CHART and values.name == "platform.yaml" else []
        lines.update(f"{values.name} renders {one}" for one in objects_in(chart.render(values, folder, *words)))
    return lines


def check() -> None:
    """Ends the run if something that was released is gone."""
    subprocess.run([ROOT / "scripts/tools", "lastrelease"], check=True)
    promised = offered(RELEASED_CHART)
    if missing := sorted(promised - offered(chart.CHART)):
        fail("released in the chart, and gone:\n" + "\n".join(missing))
    print(f"kube: chart: {len(promised)} values and objects of the last release are still there")
