"""Checks that no tenant can hurt another, on a cluster that it starts on loopback. See docs/contributing/testing.md.

  .tools/grpc/bin/python -m tests.neighbours amplification|noise DIR      on the programs in DIR

`amplification` limits CPU time only by a timeout. Its client may not alter the cluster, so such requests are tested only until they are
refused, as are lists that need a later member epoch or share session epoch.
"""
import argparse
import resource
import signal
import sys
import tempfile
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path

from tests.rig import library

from .cluster import SharedCluster

# This interpreter has grpcio; librdkafka is in the environment beside it.
library("confluent_kafka")

parser = argparse.ArgumentParser(prog=".tools/grpc/bin/python -m tests.neighbours", description=__doc__)
parser.add_argument("test", choices=["amplification", "noise", "latency"])
parser.add_argument("programs", type=Path, help="the directory of Semel's programs")
parser.add_argument("--separate", action="store_true", help="a process for each role, in place of `semel dev`")
parser.add_argument("--full", action="store_true", help="every version of Kafka's requests, longer lists, and more rounds")
parser.add_argument("--only", default="", metavar="REGEX", help="the requests, or the kinds of noise, whose names match")
parser.add_argument("--verbose", action="store_true", help="prints the sizes of each request and response")
parser.add_argument("--work", type=Path, metavar="DIR", help="an empty directory that keeps the nodes' data and logs")
options = parser.parse_args()

sys.stdout.reconfigure(line_buffering=True)
signal.signal(signal.SIGTERM, signal.default_int_handler)
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
with ExitStack() as stack:
    work = options.work or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="semel-neighbours-")))
    cluster = SharedCluster(stack, options.programs.resolve(), work.resolve(), options.separate)
    stack.callback(cluster.memory)  # A node that has ended explains any other failure.
    import_module(f".{options.test}", __package__).run(cluster, options)
