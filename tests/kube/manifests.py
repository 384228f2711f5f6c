"""Rendered objects as data, and what the kubelet would make of their pods."""
import json
import pathlib
import re
import tempfile
from typing import Any

from . import chart
from .tools import fail

Object = dict[str, Any]
# By kind and name. Of the hooks that share a name, the last.
Objects = dict[tuple[str, str], Object]

NODES = ("controller", "broker", "transaction-coordinator", "group-coordinator", "registry")
# Python has no YAML parser of its own, and Helm has.
PARSER = """{{ $all := list }}{{ range regexSplit "(?m)^---$" (.Files.Get "rendered") -1 }}{{ $all = append $all (fromYaml .) }}{{ end }}
all: {{ toJson $all }}"""


def documents(rendered: str) -> list[Object]:
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        (folder / "templates").mkdir()
        (folder / "templates/all.yaml").write_text(PARSER)
        (folder / "Chart.yaml").write_text("{apiVersion: v2, name: parser, version: 1.0.0}")
        (folder / "rendered").write_text(rendered)
        parsed = json.loads(chart.helm("template", folder).partition("\nall: ")[2])
    if errors := [one["Error"] for one in parsed if one and "Error" in one]:
        fail(f"invalid YAML: {errors}")
    return [one for one in parsed if one]


def parse(rendered: str) -> Objects:
    return {(one["kind"], one["metadata"]["name"]): one for one in documents(rendered)}


def render(*words: str) -> Objects:
    """What `helm template` gives for these arguments."""
    return parse(chart.helm("template", "semel", chart.CHART, chart.KUBERNETES, "--namespace=log", *words))


def pods(objects: Objects) -> dict[str, Object]:
    """The spec of every pod, by its workload's name without the release's."""
    return {name.removeprefix("semel-"): (one if kind == "Pod" else one["spec"]["template"])["spec"]
            for (kind, name), one in objects.items() if kind in ("Pod", "Job", "Deployment", "StatefulSet")}


def environment(container: Object, objects: Objects, fields: dict[str, str]) -> dict[str, str]:
    """A container's variables among these ConfigMaps. `fields` has the pod's, by their paths."""
    found: dict[str, str] = {}
    for source in container.get("envFrom", []):
        found.update(objects.get(("ConfigMap", source.get("configMapRef", {}).get("name")), {}).get("data", {}))
    for one in container.get("env", []):
        if "valueFrom" in one:
            found[one["name"]] = fields.get(one["valueFrom"]["fieldRef"]["fieldPath"], "")
        else:
            found[one["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found.get(name[1], name[0]), one["value"])
    return found


def config_files(pod: Object, objects: Objects) -> dict[str, str] | None:
    """The files of a node's volume `config`. None if it cannot be mounted."""
    source = next(volume["configMap"] for volume in pod["volumes"] if volume["name"] == "config")
    data: dict[str, str] = objects["ConfigMap", source["name"]]["data"]
    paths = {item["key"]: item["path"] for item in source.get("items", [])} or {key: key for key in data}
    return {path: data[key] for key, path in paths.items()} if paths.keys() <= data.keys() else None
