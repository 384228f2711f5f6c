"""librdkafka's C and C++ tests, from the crate that carries its source."""
from tests.suites.runner.librdkafka import Librdkafka
from tests.suites.runner.suite import AUTHORIZER

SUITE = Librdkafka(
    about="librdkafka",
    version="2.12.1",
    crate_version="4.10.0",
    settings=("num.partitions=4", *AUTHORIZER),
)
