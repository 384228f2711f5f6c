"""confluent-kafka-go's integration tests, over the librdkafka that it carries. Those for SASL skip themselves."""
from suitelib.suite import Go

SUITE = Go(
    about="confluent-kafka-go",
    version="2.11.1",
    module="github.com/confluentinc/confluent-kafka-go/v2",
    package="./kafka",
    run="TestIntegration|TestTransactional",
    # TestTransactionalProducer calls `Flush(-1)`, which does not wait: it needs its records delivered before its offsets are
    # answered. With default settings Semel answers too soon, and the test fails.
    settings=("group.coordinator.append.linger.ms=100",),
    files={"testconf.json": '{{"Brokers": "{bootstrap}", "TopicName": "test", "GroupID": "testgroup", "PerfMsgCount": 2000, '
                            '"PerfMsgSize": 100, "Config": ["api.version.request=true"]}}'},
    reasons={
        "ACL": "needs an authorizer",
    },
)
