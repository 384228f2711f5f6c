"""The Go example of Publish and Subscribe, through the chart's Service, while a broker and two coordinators are deleted."""
import os
import signal
import subprocess

from .cluster import Cluster
from .tools import ROOT, fail, run, skip

ORDERS = [f"order-{number}" for number in range(60)]


def check(found: Cluster) -> None:
    if not found.node_words or run(ROOT / "scripts/tools", "gogrpc", check=False).returncode:
        skip("the example of Publish and Subscribe is tried only on the local cluster, and with Go")
        return

    def semel(*words: str) -> str:
        return str(found.kubectl("exec", "deploy/semel-toolbox", "--", "semel", *words))

    def example(command: str, *topics: str) -> list[str]:
        return [str(word) for word in (*found.node_words, ROOT / ".tools/bin/semel-orders-go", command, address, *topics)]

    def invoices() -> list[str] | None:
        got = sorted(semel("consume", "invoices", "-eq", "--isolation=committed").splitlines())
        return got if len(set(got)) >= len(ORDERS) else None

    address = f"{found.get('service', 'semel')['spec']['clusterIP']}:9190"
    semel("topic", "create", "orders")
    semel("topic", "create", "invoices")
    with subprocess.Popen(example("bill", "orders", "invoices"), process_group=0) as billing:
        try:
            run(*example("take", "orders"), input="\n".join(ORDERS[:30]), timeout=120)
            doomed = [found.pods(kind)[0] for kind in ("broker", "transaction-coordinator", "group-coordinator")]
            found.kubectl("delete", "pod", *doomed, "--wait=false")
            answers = run(*example("take", "orders"), input="\n".join(ORDERS), timeout=120)
            billed = found.wait("an invoice for each order", invoices, 120)
        finally:
            os.killpg(billing.pid, signal.SIGTERM)
    if answers.count("was already") < 30 or billed != sorted(f"invoice for {order}" for order in ORDERS):
        fail(f"each order must be stored once and billed once:\n{answers}{billed}")
