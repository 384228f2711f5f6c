"""Apache Kafka's own integration tests, as far as they speak to a broker by its protocol alone. Their cluster in the same JVM is
replaced by one outside (`java/`): each test gets a new one. Tests that look into a broker's objects skip themselves.

The rest of Kafka's own programs for its system tests (Streams in exactly-once mode, the transactional copier, the verifiable
producer and consumer) run in `scripts/test` (tests/e2e/java_eos.rs)."""
import concurrent.futures
import dataclasses
import re
import shutil
import xml.etree.ElementTree as xml

from tests.rig import ROOT, run
from tests.suites.runner.brokers import CREATES_TOPICS
from tests.suites.runner.suite import FAILED, NEEDS, PASSED, SECOND_TRY, SKIPPED, Suite, brief

CLIENTS, SERVER, STREAMS = "org.apache.kafka.clients", "kafka.server", "org.apache.kafka.streams.integration"
CLASSES = [
    # The longest first.
    f"{CLIENTS}.consumer.ShareConsumerTest",
    f"{STREAMS}.EosIntegrationTest",
    f"{CLIENTS}.producer.ProducerIntegrationTest",
    f"{CLIENTS}.producer.ProducerIdExpirationTest",
    f"{CLIENTS}.producer.ProducerFailureHandlingTest",
    f"{CLIENTS}.producer.ProducerCompressionTest",
    f"{CLIENTS}.TransactionsExpirationTest",
    f"{CLIENTS}.TransactionsWithMaxInFlightOneTest",
    f"{CLIENTS}.consumer.PlaintextConsumerAssignTest",
    f"{CLIENTS}.consumer.PlaintextConsumerCommitTest",
    f"{CLIENTS}.consumer.PlaintextConsumerFetchTest",
    f"{CLIENTS}.consumer.PlaintextConsumerPollTest",
    f"{CLIENTS}.consumer.PlaintextConsumerSubscriptionTest",
    f"{CLIENTS}.consumer.PlaintextConsumerCallbackTest",
    f"{CLIENTS}.consumer.PlaintextConsumerTest",
    f"{CLIENTS}.admin.ListOffsetsIntegrationTest",
    f"{CLIENTS}.admin.AdminFenceProducersTest",
    f"{CLIENTS}.admin.DeleteTopicTest",
    f"{CLIENTS}.admin.DescribeAuthorizedOperationsTest",
    "org.apache.kafka.tools.AclCommandTest",
    *(f"{SERVER}.{name}RequestTest" for name in [
        "JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup", "OffsetCommit", "OffsetFetch", "OffsetDelete", "TxnOffsetCommit",
        "ConsumerGroupHeartbeat", "ConsumerGroupDescribe", "DescribeGroups", "ListGroups", "DeleteGroups", "WriteTxnMarkers",
        "ShareGroupHeartbeat", "ShareGroupDescribe", "ShareFetchAcknowledge", "StreamsGroupHeartbeat", "StreamsGroupDescribe",
        "ApiVersions"]),
    f"{STREAMS}.SmokeTestDriverIntegrationTest",
]
# These stop the leader of a topic that is Kafka's own way to store share groups; Semel has none such.
NEEDS_SHARE_STATE_TOPIC = r"testSharePartitionLagOn(Group|Share)CoordinatorMovement"


@dataclasses.dataclass
class Junit(Suite):
    class_limit_s: int = 3600

    def prepare(self, home):
        home.mkdir(parents=True, exist_ok=True)
        run.must([ROOT / "scripts/tools", "java", "javatests"], self.log(home))
        sources = sorted((ROOT / "tests/suites/java").rglob("*.java"))
        made = home / "classes/made"
        if not made.exists() or any(source.stat().st_mtime > made.stat().st_mtime for source in sources):
            run.must(["javac", "-nowarn", "-d", home / "classes", "-cp", f"{ROOT}/.tools/kafka-tests/libs/*", *sources], self.log(home))
            made.touch()

    def tests(self, home, bootstrap, only, settings=""):
        """`bootstrap` names the peer: each test starts its own cluster. `only` may name whole classes."""
        names = [name for name in CLASSES if not only or any(name.endswith("." + test.split(".")[0]) for test in only)]
        # Most of them wait most of the time; but Kafka's clusters take all of a small machine to start.
        with concurrent.futures.ThreadPoolExecutor(3 if bootstrap == "semel" else 1) as pool:
            for outcomes in pool.map(lambda name: self.of_class(home, bootstrap, name, only, settings), names):
                yield from outcomes

    def outcomes(self, home, bootstrap, only):
        """What fails is tried again, and on Semel then with Kafka's default. Each test has its own cluster, so none runs alone."""
        found = {name: (outcome, why) for name, outcome, why in self.tests(home, bootstrap, only)}
        tries = [("", SECOND_TRY), (CREATES_TOPICS, f"{NEEDS} {CREATES_TOPICS}")]
        for settings, note in tries[:1 + (bootstrap == "semel")]:
            if failed := [name for name, (outcome, _) in found.items() if outcome == FAILED]:
                again = self.tests(home, bootstrap, failed, settings)
                found |= {name: (PASSED, note) for name, outcome, _ in again if outcome == PASSED and name in failed}
        yield from ((name, *said) for name, said in found.items())

    def of_class(self, home, bootstrap, name, only, settings):
        short = name.rsplit(".", 1)[1]
        reports = home / bootstrap / short
        shutil.rmtree(reports, ignore_errors=True)
        reports.mkdir(parents=True)
        command = ["java", "-Xmx1g", "-Xss4m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
                   f"-Dlog4j2.configurationFile={ROOT}/.tools/kafka/log4j2-warn.yaml",
                   "--add-opens=java.base/java.lang=ALL-UNNAMED", "--add-opens=java.base/java.util=ALL-UNNAMED",
                   "-Djunit.jupiter.extensions.autodetection.enabled=true",
                   f"-Doutside.peer={bootstrap}", f"-Doutside.folder={reports}/cluster",
                   "-cp", f"{home}/classes:{ROOT}/.tools/kafka-tests/libs/*",
                   "org.junit.platform.console.ConsoleLauncher", "execute", "--disable-banner", "--disable-ansi-colors",
                   "--details=testfeed",
                   f"--reports-dir={reports}"]
        command.append(f"--select-class={name}")
        if short not in only:
            command += [f"--include-methodname=.*#{re.split(r'[.(]', test)[1]}" for test in only if test.startswith(f"{short}.")]
        environment = {"PYTHONPATH": str(ROOT), "OUTSIDE_SETTINGS": settings}
        said = list(run.lines(command, reports / "log", self.class_limit_s, environment=environment))
        report = reports / "TEST-junit-jupiter.xml"
        if not report.exists():
            return [(short, FAILED, brief(said[-1].removeprefix("=== ")))]
        return [(f"{short}.{case.get('name')}", *self.outcome(case)) for case in xml.parse(report).iter("testcase")]

    @staticmethod
    def outcome(case):
        if re.match(NEEDS_SHARE_STATE_TOPIC, case.get("name")):
            return SKIPPED, "outside: looks for the leader of __share_group_state"
        for word, outcome in (("failure", FAILED), ("error", FAILED), ("skipped", SKIPPED)):
            if (said := case.find(word)) is not None:
                # Where a test waits for a condition, it wraps what would have skipped it.
                if inside := re.search(r"TestAbortedException: (outside: .*)", said.text or ""):
                    return SKIPPED, inside[1]
                if "verifyYammerMetricCount" in (said.text or ""):
                    return SKIPPED, "outside: passed up to where it looks for the broker's metrics in its own JVM"
                return outcome, brief(said.get("message") or (said.text or "").strip().split("\n")[0])
        return PASSED, ""


SUITE = Junit(
    about="Apache Kafka's integration tests",
    version="4.3.1",
    own_brokers=True,
    reasons={
        "ApiVersions": "it expects exactly the APIs and features of Kafka 4.3",
        "testAclCliWith(ClientId|AdminAPI)": "it denies a host by its name, which matches no client, and Semel refuses such a DENY",
        "testControlRecordsSkipped": "it needs Kafka's default share.isolation.level=read_uncommitted, which only a group can set",
        "testSharePartitionLagAfterAlter": "it needs Kafka's default share.auto.offset.reset=latest, which only a group can set",
        "testAlterReadCommittedToReadUncommitted": "it expects to be handed a lone marker; Semel settles that itself, or librdkafka would stall",
        "StreamsGroupHeartbeat.*FencedMember": "it expects a field to be 0 that Kafka fills since 4.4",
    },
)
