"""The tests of segmentio's kafka-go, a client in Go. They know a broker with id 1 at localhost:9092, and SASL on port 9093:
the tests for SASL and TLS are left out."""
from tests.suites.runner.suite import AUTHORIZER, Go

SUITE = Go(
    about="segmentio kafka-go",
    version="0.4.51",
    module="github.com/segmentio/kafka-go",
    port=9092,
    broker_id=1,
    # As the broker of its docker-compose.yml has them.
    settings=("group.initial.rebalance.delay.ms=3000", "message.max.bytes=200000000", *AUTHORIZER),
    skip="SASL|Sasl|TLS",
    environment={"KAFKA_VERSION": "3.7.0", "KAFKA_SKIP_NETTEST": "1"},
    reasons={
        "commits_on_close|verify_offset_committed": "its helper `getOffsets` calls a function that is nil",
        "ReadCompacted": "asks for segments below 1 MiB, the least since Kafka 4.0",
        "SASL_Plain": "sends its password by PLAIN without TLS, which Semel does not offer; Kafka is given no such listener either",
    },
)
