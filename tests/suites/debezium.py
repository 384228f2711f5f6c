"""Debezium's PostgreSQL connector as an exactly-once source of Kafka Connect: a snapshot of a table, then its inserts."""
import json
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from tests.rig import ROOT, run
from tests.rig.net import free_port
from tests.suites.runner import connect
from tests.suites.runner.ecosystem import Ecosystem
from tests.suites.runner.trial import Flow, Trial
from tests.suites.runner.witness import TrialError, Witness


class Table:
    """The table `numbers` in a server of its own."""

    def __init__(self, trial: Trial) -> None:
        self.programs = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), key=lambda path: float(path.parts[-3])).parent
        self.port = str(free_port())
        self.serve(trial)
        self.session = trial.enter_context(subprocess.Popen(
            [self.programs / "psql", "-XqtA", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1", "-p", self.port, "-U", "postgres"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1))
        print("CREATE TABLE numbers (id integer PRIMARY KEY);", file=self.session.stdin)

    def serve(self, trial: Trial) -> None:
        # PostgreSQL does not run as root, and another user may not reach the work tree.
        user = "nobody" if os.geteuid() == 0 else None
        data = trial.enter_context(tempfile.TemporaryDirectory(prefix="semel-debezium-"))
        if user:
            shutil.chown(data, user)
        log = trial.enter_context((trial.work / "postgres.log").open("w"))
        subprocess.run([self.programs / "initdb", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--no-sync", data],
                       user=user, cwd=data, stdout=log, stderr=log, check=True)
        server = trial.enter_context(subprocess.Popen(
            [self.programs / "postgres", "-D", data, "-h", "127.0.0.1", "-p", self.port, "-k", data, "--wal_level=logical", "--fsync=off"],
            user=user, cwd=data, stdout=log, stderr=log))
        trial.callback(server.send_signal, signal.SIGQUIT)
        is_ready = [self.programs / "pg_isready", "-q", "-h", "127.0.0.1", "-p", self.port]
        trial.until("PostgreSQL", lambda: subprocess.run(is_ready, check=False).returncode == 0)

    def write(self, numbers: range) -> None:
        print(f"INSERT INTO numbers SELECT generate_series({numbers[0]}, {numbers[-1]});", file=self.session.stdin)

    def flush(self) -> None:
        print("SELECT 'stored';", file=self.session.stdin)
        if self.session.stdout.readline() != "stored\n":
            raise TrialError("an insert failed")


class Debezium(Ecosystem):
    def fetch(self, home: Path) -> None:
        run.must([ROOT / "scripts/tools", "postgres"], self.log(home))
        connect.fetch(home, f"io.debezium:debezium-connector-postgres:{self.version}", self.log(home))

    def start(self, trial: Trial) -> None:
        trial.cluster = trial.start_brokers()
        witness, table = Witness(trial.cluster.bootstrap), Table(trial)
        witness.create("db.public.numbers")
        trial.add_flow(Flow(table, witness, "db.public.numbers", lambda value: json.loads(value)["after"]["id"]))
        connect.start_source(trial, {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput", "topic.prefix": "db",
            "database.hostname": "127.0.0.1", "database.port": table.port, "database.user": "postgres", "database.dbname": "postgres",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable": "false"})
        # An interrupted snapshot begins anew, by Debezium's design. So the kills wait until it is over.
        records = trial.flows[0].reader.records
        trial.until("the snapshot's end", lambda: records and json.loads(records[-1].value)["op"] == "c")


SUITE = Debezium(about="Debezium for PostgreSQL", version="3.7.1.Final")
