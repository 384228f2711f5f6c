"""franz-go's tests of its client: producers, groups under every balancer and by KIP-848, consume-transform-produce in
transactions, share groups. KGO_TEST_RECORDS is 500,000 upstream."""
from tests.suites.runner.suite import Go

# A member of TestGroupETL that is about to quit commits nothing when its partitions are revoked. It allows rebalances before its last
# commit, so the next owner can read those records again. This moves the commit ahead.
LAST_COMMIT = """
		if etlsBeforeQuit > 0 {
			if err := cl.CommitUncommittedOffsets(context.Background()); err != nil {
				c.sendErr(err)
			}
		}
		netls++
"""

SUITE = Go(
    about="franz-go `pkg/kgo`",
    version="1.22.3",
    module="github.com/twmb/franz-go",
    package="./pkg/kgo",
    environment={"KGO_SEEDS": "{bootstrap}", "KGO_TEST_RF": "{nodes}", "KGO_TEST_RECORDS": "50000", "KGO_LOG_LEVEL": "none",
                 "KGO_TEST_UNSAFE": "1"},
    corrections=(("group_test.go", "\n\t\tnetls++\n", LAST_COMMIT),),
    reasons={"SCRAM|OAuth": "the suite runs without SASL",
             "TooOld": "Kafka 4.4 takes it, too"},
)
