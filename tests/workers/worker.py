"""worker.py sync|asyncio ADDRESSES QUEUE OUTPUT_TOPIC [SHUTDOWN_TIMEOUT]: does what the Go and TypeScript examples do."""
import asyncio
import sys
import time

import semel

form, addresses, queue, invoices, *rest = sys.argv[1:]
options = {"concurrency": 8, "shutdown_timeout": float(rest[0]) if rest else 25}


def begin(job: semel.Job) -> tuple[float, semel.Record]:
    print(f"billing {job.id}, attempt {job.attempt}\n", end="", flush=True)
    order = job.json()
    return order.get("millis", 0) / 1000, semel.Record(invoices, {"order": order["order"], "due": order["total"]})


def bill(job: semel.Job) -> semel.Record:
    seconds, invoice = begin(job)
    time.sleep(seconds)
    return invoice


async def bill_in_a_task(job: semel.Job) -> semel.Record:
    seconds, invoice = begin(job)
    await asyncio.sleep(seconds)
    return invoice


async def main() -> None:
    async with semel.AsyncClient(addresses) as client:
        await client.work(queue, bill_in_a_task, **options)


if form == "sync":
    with semel.Client(addresses) as client:
        client.work(queue, bill, **options)
else:
    asyncio.run(main())
