"""librdkafka's C and C++ tests as Debian 12 has them: the older requests that much software in the field still sends."""
from tests.suites.runner.librdkafka import Librdkafka
from tests.suites.runner.suite import AUTHORIZER

SUITE = Librdkafka(
    about="librdkafka, Debian's",
    version="2.0.2",
    settings=("num.partitions=4", *AUTHORIZER),
)
