"""rskafka's integration tests, a client in Rust without librdkafka: produce, fetch, offsets, every codec, deletion of records.
Its producer is checked against librdkafka's. Tests that need Java or a SOCKS5 proxy return at once."""
from tests.suites.runner.suite import Cargo

SUITE = Cargo(
    about="rskafka",
    version="0.6.0",
    crate="rskafka",
    # What its lock file names does not build with Rust 1.95.
    renew=("rsasl",),
    settings=("auto.create.topics.enable=false",),
    environment={"TEST_INTEGRATION": "1", "TEST_BROKER_IMPL": "kafka", "KAFKA_CONNECT": "{bootstrap}"},
)
