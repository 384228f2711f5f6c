-- For PostgreSQL. For SQLite read BLOB for BYTEA and INTEGER for BIGSERIAL.

-- How far each sink has come. Whoever takes a partition over raises its epoch.
-- `topic_id` is the topic's log id, which changes when the cluster is restored.
CREATE TABLE IF NOT EXISTS semel_sink_positions (
    sink            TEXT   NOT NULL,
    topic           TEXT   NOT NULL,
    partition_index BIGINT NOT NULL,
    topic_id        TEXT   NOT NULL,
    epoch           BIGINT NOT NULL,
    first_offset    BIGINT NOT NULL,
    next_offset     BIGINT NOT NULL,
    PRIMARY KEY (sink, topic, partition_index)
);

-- What was applied under each epoch. Only `semel sink verify` reads it.
CREATE TABLE IF NOT EXISTS semel_sink_journal (
    sink            TEXT   NOT NULL,
    topic           TEXT   NOT NULL,
    partition_index BIGINT NOT NULL,
    epoch           BIGINT NOT NULL,
    first_offset    BIGINT NOT NULL,
    next_offset     BIGINT NOT NULL,
    records         BIGINT NOT NULL,
    PRIMARY KEY (sink, topic, partition_index, epoch)
);

-- Records that wait to be sent. `headers` is JSON: [["source", "shop"], ["raw", [0, 255]], ["none", null]].
CREATE TABLE IF NOT EXISTS semel_outbox (
    id              BIGSERIAL PRIMARY KEY,
    topic           TEXT NOT NULL,
    partition_index BIGINT,
    record_key      BYTEA,
    record_value    BYTEA,
    headers         TEXT,
    timestamp_ms    BIGINT,
    batch           TEXT
);
CREATE INDEX IF NOT EXISTS semel_outbox_sealed ON semel_outbox (batch) WHERE batch IS NOT NULL;

-- One row: under which name the outbox is relayed, and which batch is sealed.
CREATE TABLE IF NOT EXISTS semel_outbox_relay (
    one       BIGINT PRIMARY KEY CHECK (one = 1),
    name      TEXT NOT NULL,
    outbox_id TEXT NOT NULL,
    batch     TEXT
);

-- One row: the number of the last batch that was sent and deleted. It shows when the database or the cluster has gone back.
CREATE TABLE IF NOT EXISTS semel_outbox_progress (
    one  BIGINT PRIMARY KEY CHECK (one = 1),
    sent BIGINT NOT NULL
);
