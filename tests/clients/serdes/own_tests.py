"""Runs the tests that Confluent publishes for a client against an empty registry, and prints the counts.

usage: own_tests.py SEMEL GRPC KAFKA REGISTRY_URL python|go|javascript
"""
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest.mock import Mock
from urllib.request import urlopen
from xml.etree import ElementTree

from orders import TOOLS

KAFKA, URL, CLIENT = sys.argv[3:]
HERE = Path(__file__).resolve().parent
# Each test's failure, or None if it passed.
Results = dict[str, str | None]
COUNTS = {"python": 45, "go": 1, "javascript": 56}
# JavaScript tests that need rules or associations.
UNSUPPORTED = "cel |encryption|jsonata|non-applicable rule|with associated name|cluster id as namespace|multiple calls with caching"
# Tests that fail for reasons of their own, and a part of their error.
KNOWN_FAILURES = {
    # Current versions of this test expect 422.
    "test_api_get_register_schema_invalid": "assert 422 == 500",
    # The client no longer requires a title.
    "test_json_record_serialization_no_title": "DID NOT RAISE",
    # It uses a private field as the id, and that field is no longer a number.
    "test_protobuf_reference_registration": "Schema <confluent_kafka",
    # It expects the id 1, which an earlier test has taken.
    "AvroSerializer serialize bytes": "-     1,\n+ ",
}


def python(work: Path) -> Results:
    import pytest

    # The fixtures import this to start Kafka, which they do not do if BROKERS is set.
    sys.modules["trivup.clusters.KafkaCluster"] = Mock()
    # The tests' generated code is too old for the native implementation.
    os.environ["PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION"] = "python"
    os.chdir(TOOLS / "serdes/pytest/apt/unpacked")
    sys.path.insert(0, os.getcwd())
    pytest.main(["-q", "--tb=short", "--disable-warnings", "--timeout=120", "--continue-on-collection-errors", f"--junitxml={work}/report",
                 "tests/integration/schema_registry"])
    return {case.get("name"): case[0].get("message") if len(case) else None for case in ElementTree.parse(work / "report").iter("testcase")}


def go(work: Path) -> Results:
    """TestClient is the only test that can use a real registry."""
    module = ["go", "list", "-C", HERE / "go", "-m", "-f", "{{.Dir}}", "github.com/confluentinc/confluent-kafka-go/v2"]
    # It reads ../kafka/testconf.json and ./test.
    folder = work / "kafka"
    folder.mkdir()
    (folder / "testconf.json").write_text(json.dumps({"Brokers": KAFKA, "SchemaRegistryURL": URL}))
    (folder / "test").symlink_to(Path(subprocess.check_output(module, text=True).strip(), "schemaregistry/test"))
    run = subprocess.run([TOOLS / "serdes/go/tests", "-test.v", "-test.run=^TestClient$"],
                         cwd=folder, capture_output=True, text=True, check=False)
    return {"TestClient": None if "--- PASS: TestClient" in run.stdout else run.stdout + run.stderr}


def javascript(work: Path) -> Results:
    modules = TOOLS / "serdes/js/node_modules"
    config = {
        "rootDir": f"{modules}/@confluentinc/schemaregistry/dist",
        "moduleNameMapper": {"^@confluentinc/schemaregistry/(.*)": "<rootDir>/$1"},
        "modulePaths": [str(modules)],
        "setupFilesAfterEnv": [f"{HERE}/javascript/setup.cjs"],
        "transform": {},
        # By default, Jest finds no tests under node_modules.
        "haste": {"retainAllFiles": True},
        "testPathIgnorePatterns": [],
        "testRegex": r"(e2e/.*|serde/(avro|json|protobuf))\.spec\.js$",
        "testTimeout": 60_000,
    }
    subprocess.run([modules / ".bin/jest", "--runInBand", "--forceExit", "--json", f"--outputFile={work}/report",
                    "--config", json.dumps(config), f"--testNamePattern=^(?!.*({UNSUPPORTED}))"], check=False)
    return {
        f"{test['fullName']}[{index}]": None if test["status"] == "passed" else "\n".join(test["failureMessages"])
        for file in json.loads((work / "report").read_text())["testResults"]
        for index, test in enumerate(file["assertionResults"])  # some have the same name
        if test["status"] != "pending"
    }


def is_known(name: str, error: str) -> bool:
    expected = KNOWN_FAILURES.get(name.partition("[")[0])
    return expected is not None and expected in error


def main() -> None:
    os.environ.update(BROKERS=KAFKA, SR_URL=URL)
    with tempfile.TemporaryDirectory() as work:
        results = {"python": python, "go": go, "javascript": javascript}[CLIENT](Path(work))
    failures = {name: error for name, error in results.items() if error is not None}
    with urlopen(f"{URL}/semel/highest-id") as response:
        registered = json.load(response)["id"]
    print(f"{CLIENT}: {len(results) - len(failures)} of {len(results)} tests passed, and registered {registered} schemas")
    assert registered > 0, "the tests did not use the registry"
    unexplained = {name: error for name, error in failures.items() if not is_known(name, error)}
    assert not unexplained, json.dumps(unexplained, indent=1)
    assert len(results) == COUNTS[CLIENT]


if __name__ == "__main__":
    main()
