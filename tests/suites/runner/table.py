"""Results of runs: one file for each suite, and the tables of tests/suites/README.md, which are made from them."""
import datetime
import json
import re

from tests.rig import ROOT

from .suite import FAILED, NEEDS, PASSED, SECOND_TRY, SKIPPED

FOLDER = ROOT / "tests/suites"
BEGIN, END = "<!-- made by scripts/suites: begin -->", "<!-- made by scripts/suites: end -->"
PEERS = {"semel": "Semel", "kafka": "Apache Kafka"}


def path(suite, nodes):
    return FOLDER / "results" / (f"{suite.name}.json" if nodes == 1 else f"{suite.name}.{nodes}-nodes.json")


def read(file):
    return json.loads(file.read_text()) if file.exists() else {}


def record(suite, nodes, peer, version, outcomes, whole, merge):
    """Keeps what each test said; `merge`: a run of some tests, which changes what is known of those only."""
    file = path(suite, nodes)
    results = read(file)
    if results.get("suite-version") != suite.version:
        results = {"suite-version": suite.version}
    before = results.get(peer, {})
    tests = before.get("tests", {}) if merge else {}
    tests |= {name: f"{outcome}: {why}" if why else outcome for name, outcome, why in outcomes}
    results[peer] = {"version": version, "date": datetime.date.today().isoformat(), "whole": whole or before.get("whole", False),
                     "tests": dict(sorted(tests.items()))}
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps(results, indent=1, ensure_ascii=False) + "\n")


def counts(tests):
    words = [outcome_of(said) for said in tests.values()]
    return " / ".join(str(words.count(outcome)) for outcome in (PASSED, FAILED, SKIPPED))


def outcome_of(said):
    return said.split(":")[0]


def fails_on_kafka(suite, nodes):
    """The tests that did when they were last run there, or are known to at times."""
    tests = read(path(suite, nodes)).get("kafka", {}).get("tests", {})
    return {name for name, said in tests.items() if outcome_of(said) == FAILED} | set(suite.fails_on_kafka_at_times)


def row(*cells):
    return "| " + " | ".join(str(cell).replace("|", "\\|") for cell in cells) + " |"


def write(suites):
    """The tables anew, in the order of `suites`."""
    rows, differ, both, trials = [], [], [], []
    for suite in suites:
        for nodes in (1, 3):
            results = read(path(suite, nodes))
            semel, kafka = results.get("semel"), results.get("kafka", {"tests": {}, "whole": False})
            if not semel:
                continue
            if suite.is_trial:
                trials += [row(suite.about, results["suite-version"], nodes, semel["date"], said, outcome_of(kafka["tests"].get(test, "not run")))
                           for test, said in semel["tests"].items()]
                continue
            rows.append(row(suite.about, results["suite-version"], "as each asks" if suite.own_brokers else nodes, semel["date"],
                            *(counts(run["tests"]) + ("" if run["whole"] else " (a part)") if run["tests"] else "not run"
                              for run in (semel, kafka))))
            for test, said in semel["tests"].items():
                other = kafka["tests"].get(test)
                is_alike = other and outcome_of(other) == outcome_of(said)
                if outcome_of(said) == FAILED or f": {NEEDS} " in said or other and (not is_alike or SECOND_TRY in said + other):
                    why = next((text for pattern, text in suite.reasons.items() if re.search(pattern, test)), "")
                    name = suite.name + (f" ({nodes} nodes)" if nodes > 1 else "")
                    (both if is_alike and outcome_of(said) == FAILED else differ).append(row(name, f"`{test}`", said, other or "not run", why))
    head = ["", "| suite | test | Semel | Apache Kafka | why |", "| --- | --- | --- | --- | --- |"]
    text = "\n".join([
        BEGIN, "",
        "| suite | version | brokers | run on | Semel: passed / failed / skipped | Apache Kafka 4.4.0 |",
        "| --- | --- | --- | --- | --- | --- |", *rows, "",
        "## Tests that differ", *head, *differ, "",
        "## Tests that fail on both", *head, *both, "",
        "## Tools through kills", "",
        "| tool | version | brokers | run on | Semel | Apache Kafka 4.4.0 |", "| --- | --- | --- | --- | --- | --- |", *trials, "", END])
    readme = FOLDER / "README.md"
    old = readme.read_text()
    readme.write_text(old[:old.index(BEGIN)] + text + old[old.index(END) + len(END):])
