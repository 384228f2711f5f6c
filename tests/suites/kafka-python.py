"""kafka-python's integration tests, a client in Python alone: administration, consumers and groups, producers and transactions.

Its source distribution leaves out the helper that starts a broker or attaches to one. Ours attaches. The files on SASL and TLS
start brokers of their own."""
from tests.suites.runner.suite import AUTHORIZER, Pytest

SERVICE = '''"""Stands in for the helper that the distribution leaves out: the broker runs already."""


class ExternalService:
    def __init__(self, host, port):
        pass

    def open(self):
        pass

    def close(self):
        pass


class SpawnedService:
    def __init__(self, *_):
        raise RuntimeError("no broker is started from here")
'''

SUITE = Pytest(
    about="kafka-python",
    version="3.0.12",
    project="kafka-python",
    folder="test/integration",
    needs=("pytest", "pytest-timeout", "pytest-mock", "mock", "crc32c", "lz4", "python-snappy", "zstandard", "xxhash"),
    missing={"test/__init__.py": "", "test/service.py": SERVICE},
    flags=("--timeout=120", "--timeout-method=signal", "--ignore=test/integration/test_sasl_integration.py",
           "--ignore=test/integration/test_ssl_integration.py"),
    settings=("num.partitions=4", "group.min.session.timeout.ms=1000", *AUTHORIZER),
    # KAFKA_ROOT only has to be a folder; KAFKA_VERSION says which tests apply.
    environment={"KAFKA_URI": "kafka://{bootstrap}", "KAFKA_VERSION": "4.3", "KAFKA_ROOT": "{home}"},
)
