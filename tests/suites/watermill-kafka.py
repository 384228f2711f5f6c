"""Watermill's conformance tests of a publisher and subscriber, over sarama: groups, redelivery, order, going on after a stop."""
from tests.suites.runner.suite import Go

SUITE = Go(
    about="watermill-kafka",
    version="3.0.6",
    module="github.com/ThreeDotsLabs/watermill-kafka/v3",
    package="./pkg/kafka",
    flags=("-test.short",),
    environment={"WATERMILL_TEST_KAFKA_BROKERS": "{bootstrap}"},
    limit_s=1500,
)
