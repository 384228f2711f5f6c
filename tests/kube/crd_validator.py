"""Reads a JSON list of [schema, object] pairs, and prints the errors of each. It runs in the environment of `scripts/tools crds`."""
import json
import sys
from typing import Any

import jsonschema  # type: ignore[import-untyped]


def strict(schema: dict[str, Any]) -> dict[str, Any]:
    """Makes unknown fields errors, as `kubectl apply --validate=strict` does."""
    for child in *schema.get("properties", {}).values(), schema.get("items"), schema.get("additionalProperties"):
        if isinstance(child, dict):
            strict(child)
    if "properties" in schema and not schema.get("x-kubernetes-preserve-unknown-fields"):
        schema.setdefault("additionalProperties", False)
    # Go accepts a flag anywhere in a pattern, and Python only at its start.
    if "pattern" in schema:
        schema["pattern"] = schema["pattern"].replace("^(?i)", "(?i)^")
    return schema


if __name__ == "__main__":
    print(json.dumps([[f"{error.json_path}: {error.message}" for error in jsonschema.Draft4Validator(strict(schema)).iter_errors(one)]
                      for schema, one in json.load(sys.stdin)]))
