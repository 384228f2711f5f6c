"""rust-rdkafka's integration tests, over librdkafka: consumers, producers, administration, transactions. Three of them name
localhost:9092."""
from tests.suites.runner.suite import Cargo

SUITE = Cargo(
    about="rust-rdkafka",
    version="0.39.0",
    crate="rdkafka",
    settings=("num.partitions=3",),
    port=9092,
    environment={"KAFKA_HOST": "{bootstrap}", "RUST_LOG": "off"},
    reasons={
        "test_base_producer_timeout": "it expects that a new topic takes no record within 100 ms",
    },
)
