"""confluent-kafka-go's integration tests, over the librdkafka that it carries. Those for SASL skip themselves."""
from tests.suites.runner.suite import AUTHORIZER, Go

SUITE = Go(
    about="confluent-kafka-go",
    version="2.11.1",
    module="github.com/confluentinc/confluent-kafka-go/v2",
    package="./kafka",
    settings=AUTHORIZER,
    run="TestIntegration|TestTransactional",
    files={"testconf.json": '{{"Brokers": "{bootstrap}", "TopicName": "test", "GroupID": "testgroup", "PerfMsgCount": 2000, '
                            '"PerfMsgSize": 100, "Config": ["api.version.request=true"]}}'},
    reasons={
        "TestTransactionalProducer": "a race in the test, which Kafka loses too, though seldom: see above",
    },
    fails_on_kafka_at_times=("TestTransactionalProducer",),
)
