"""Settings that several test suites share."""
from .process import ENVIRONMENT
from .shapes import Separate

# Small internal topics, and no waiting for groups or the cleaner.
QUICK_SETTINGS = {
    "offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2, "group.initial.rebalance.delay.ms": 0,
    "auto.create.topics.enable": "false", "log.cleaner.backoff.ms": 300,
}

# A cluster that detects failures within seconds, and moves no leader without one.
ELECTION_TIMEOUT_S, SESSION_TIMEOUT_S = 1, 3
FAILOVER_SHAPE = Separate(controllers=3, controller_keys={
    "auto-leader-rebalance-enable": False, "election-timeout-ms": ELECTION_TIMEOUT_S * 1000, "heartbeat-interval-ms": 200,
    "broker-session-timeout-ms": SESSION_TIMEOUT_S * 1000,
})
FAILOVER_SETTINGS = {
    "auto.create.topics.enable": "false",
    "broker.heartbeat.interval.ms": 500,
    "log.retention.check.interval.ms": 1000,
    "log.cleaner.backoff.ms": 500,
    "log.cleaner.dedupe.buffer.size": 1 << 20,
    "log.segment.delete.delay.ms": 0,
    "offsets.topic.num.partitions": 2,
    "replica.fetch.backoff.ms": 100,
    "replica.high.watermark.checkpoint.interval.ms": 1000,
    "replica.lag.time.max.ms": 4000,
    "semel.journal.bytes": 4 << 20,
    "semel.topic.restore.window.ms": 86_400_000,
    "transaction.state.log.num.partitions": 2,
}

# The environment of nodes whose logs a test reads.
PLAIN_LOGS = {name: value for name, value in ENVIRONMENT.items() if name != "RUST_LOG"} | {"NO_COLOR": "1", "RUST_BACKTRACE": "0"}
