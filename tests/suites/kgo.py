"""franz-go's tests of its client: producers, groups under every balancer and by KIP-848, consume-transform-produce in
transactions, share groups. KGO_TEST_RECORDS is 500,000 upstream."""
from tests.suites.runner.suite import Go

SUITE = Go(
    about="franz-go `pkg/kgo`",
    version="1.22.3",
    module="github.com/twmb/franz-go",
    package="./pkg/kgo",
    environment={"KGO_SEEDS": "{bootstrap}", "KGO_TEST_RF": "{nodes}", "KGO_TEST_RECORDS": "50000", "KGO_LOG_LEVEL": "none",
                 "KGO_TEST_UNSAFE": "1"},
    reasons={"SCRAM|OAuth": "the suite runs without SASL",
             "TooOld": "Kafka 4.4 takes it, too"},
)
