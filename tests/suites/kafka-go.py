"""The tests of segmentio's kafka-go, a client in Go. They know a broker with id 1 at localhost:9092, and SASL on port 9093:
the tests for SASL, TLS and ACLs are left out."""
from suitelib.suite import Go

SUITE = Go(
    about="segmentio kafka-go",
    version="0.4.51",
    module="github.com/segmentio/kafka-go",
    port=9092,
    skip="SASL|Sasl|TLS|ACL",
    environment={"KAFKA_VERSION": "3.7.0", "KAFKA_SKIP_NETTEST": "1"},
    reasons={
        "CreatePartitions|CreateTopics|DialerResolver|TestDialer/|find_the_group|list_brokers|retrieve_controller|advertises_the":
            "it expects the broker to have the id 1",
        "ReadCompacted": "asks for segments below 1 MiB, the least since Kafka 4.0",
        "SASL_Plain": "needs a second listener with SASL/PLAIN",
    },
)
