"""A cluster for tests in another language: `python3 -m tests.suites.runner.outside semel|kafka FOLDER BROKERS [[ID:]NAME=VALUE]...`

Semel is given a SCRAM user for each `user:NAME=PASSWORD` among the settings. Those in OUTSIDE_SETTINGS come first.

It prints `ready HOST:PORT,...`, then obeys `stop ID` and `start ID` on its input, each answered by `done`, and ends with it.
"""
import os
import shutil
import signal
import sys
import time
from pathlib import Path

from . import brokers

# Tests take it that their clients have connected again by the time a broker has started. Nothing outside tells when they have: this is
# `reconnect.backoff.max.ms` with its jitter.
RECONNECTED_S = 1.3


def main():
    peer, folder, count = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])
    common, of_broker, users = os.environ.get("OUTSIDE_SETTINGS", "").split(), {}, {}
    for setting in sys.argv[4:]:
        number, colon, own = setting.partition(":")
        if colon and number.isdigit():
            of_broker.setdefault(int(number), []).append(own)
        elif number == "user":
            users.update([own.split("=", 1)])
        else:
            common.append(setting)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    cluster = brokers.fresh(peer, count, common, folder, of_broker=of_broker)
    for node in cluster.nodes:
        # It lives for seconds: a JVM's second compiler would only cost time.
        node.environment["JDK_JAVA_OPTIONS"] = "-XX:TieredStopAtLevel=1"
    try:
        cluster.start()
        if users:
            brokers.add_users(cluster, users)
        print("ready", cluster.bootstrap, flush=True)
        for line in sys.stdin:
            word, number = line.split()
            if word == "stop":
                cluster.broker(int(number)).stop()
            else:
                cluster.broker(int(number)).start()
                time.sleep(RECONNECTED_S)
            print("done", flush=True)
    finally:
        cluster.stop()


if __name__ == "__main__":
    main()
