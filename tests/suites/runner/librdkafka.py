"""librdkafka's C and C++ tests in its quick mode. Each runs in a process of its own,
so that one that crashes costs one test. Those that need no broker are left out."""
import concurrent.futures
import dataclasses
import json
import os
import re
import time

from tests.rig import ROOT, run

from . import debian
from .suite import FAILED, PASSED, SKIPPED, Suite, brief, copied, crate_source

# Tests that call Kafka's command line tools find them below KAFKA_PATH.
TOOLS = {"kafka-topics.sh": "TopicCommand", "kafka-configs.sh": "ConfigCommand", "kafka-acls.sh": "AclCommand"}


@dataclasses.dataclass
class Librdkafka(Suite):
    # Of the crate rdkafka-sys. Without one the source is Debian's.
    crate_version: str = ""
    test_limit_s: int = 240
    at_once: int = 6
    reasons: dict = dataclasses.field(default_factory=lambda: {
        "0103": "needs three brokers",
        "0077|0129": "asks for segments below 1 MiB, the least since Kafka 4.0",
    })

    def prepare(self, home):
        source = home / f"source-{self.version}"
        if (source / "tests/test-runner").exists():
            return
        home.mkdir(parents=True, exist_ok=True)
        log, make = self.log(home), ["make", f"-j{os.cpu_count()}"]
        if not source.exists():
            copied(crate_source(home, "rdkafka-sys", self.crate_version) / "librdkafka" if self.crate_version
                   else debian.source(home, "librdkafka", self.version), source)
            for folder, _, files in os.walk(source):
                for file in files:
                    if file.endswith((".sh", ".py")) or file.startswith(("configure", "lds-gen")):
                        os.chmod(os.path.join(folder, file), 0o755)
        # A build that was cut short goes on; what its compilers left is empty.
        for unfinished in source.rglob("*.o"):
            if unfinished.stat().st_size == 0:
                unfinished.unlink()
        if not (source / "Makefile.config").exists():
            run.must(["./configure", "--disable-gssapi", "--disable-curl", "--disable-optimization", "--disable-debug-symbols"],
                     log, cwd=source)
        run.must([*make, "libs"], log, cwd=source)
        run.must([*make, "-C", "tests", "test-runner"], log, cwd=source)

    def names(self, source):
        table = (source / "tests/test.c").read_text()
        found = re.findall(r"[^_]_TEST\((0\w+),\s*([^)]*)", table)
        return [name for name, about in found if "TEST_F_LOCAL" not in about]

    def tests(self, home, bootstrap, only):
        source, config, tools = home / f"source-{self.version}", home / "test.conf", home / "kafka/bin"
        config.write_text(f"metadata.broker.list={bootstrap}\ntest.timeout.multiplier=2\ntest.topic.random=true\n")
        tools.mkdir(parents=True, exist_ok=True)
        for file, tool in TOOLS.items():
            (tools / file).write_text(f'#!/bin/sh\nexec {ROOT}/scripts/kafka tool org.apache.kafka.tools.{tool} "$@"\n')
            (tools / file).chmod(0o755)
        environment = {"LD_LIBRARY_PATH": f"{source}/src:{source}/src-cpp", "RDKAFKA_TEST_CONF": str(config), "BROKERS": bootstrap,
                       "KAFKA_PATH": str(tools.parent)}
        (home / "logs").mkdir(exist_ok=True)

        def one(name):
            report, log = home / f"logs/{name}.json", home / f"logs/{name}.log"
            report.unlink(missing_ok=True)
            log.unlink(missing_ok=True)
            said = run.lines(["./test-runner", "-L", "-Q", "-p1", "-V", "4.4.0.0"], log, self.test_limit_s, source / "tests",
                             {**environment, "TESTS": name.split("_")[0], "TEST_REPORT": str(report)})
            return self.outcome(name, [re.sub(r"\x1b\[[0-9;]*m", "", line) for line in said], report)

        # They mostly wait, so several run at once.
        names = [name for name in self.names(source) if name in only or not only and name not in self.known]
        end = time.monotonic() + self.limit_s

        def in_time(name):
            return one(name) if time.monotonic() < end else None

        with concurrent.futures.ThreadPoolExecutor(self.at_once) as pool:
            for name, found in zip(names, pool.map(in_time, names)):
                if found:
                    yield name, *found

    @staticmethod
    def outcome(name, said, report):
        tests = json.loads(report.read_text())["tests"] if report.exists() else {}
        state = tests.get(name, {}).get("state", "")
        last = next((line for line in said if "TEST FAILURE" in line or "Test failure" in line), "")
        if not last:
            last = next((line for line in said if re.search(r"FAIL|assert|Assertion", line)), "")
        elif said.index(last) + 1 < len(said):
            last = said[said.index(last) + 1]
        if state == "PASSED":
            return PASSED, ""
        if state == "SKIPPED":
            return SKIPPED, brief(next((line.split("SKIPPING TEST:")[1] for line in said if "SKIPPING TEST:" in line), ""))
        return FAILED, brief(f"{last} {said[-1].removeprefix('=== ')}")
