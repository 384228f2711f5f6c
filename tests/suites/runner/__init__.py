"""What `scripts/suites` is made of: brokers, ways to run other people's tests, and the table of results."""
