// A worker of a named queue: it bills orders concurrently, and each order gets exactly one invoice.
//
//     npm ci && npm run build
//     semel topic create orders invoices
//     semel queue create billing --topic orders
//     echo '{"order": 1, "total": 80}' | semel produce orders
//     node dist/worker.js 127.0.0.1:9190 billing invoices
//
// Separate several addresses with commas. On SIGTERM or Ctrl-C, running jobs get 25 seconds, and are then returned to the queue.
import { setTimeout as sleep } from "node:timers/promises";
import { type CallOptions, credentials, Metadata, type ServiceError } from "@grpc/grpc-js";
import { isTransient, OPTIONS } from "./connection";
import { type DeepPartial, type Job, JobServiceClient, Outcome, ReceiveRequest, SettleRequest } from "./semel/jobs/v1/jobs";
import type { ReceiveResponse, SettleResponse, SettleResult } from "./semel/jobs/v1/jobs";

const CONCURRENCY = 8;
const SHUTDOWN_TIMEOUT_MS = 25_000;

/** Replace this with your own work. It must end when `signal` is aborted. Here, an order's `millis` is the time that it takes. */
async function bill(job: Job, signal: AbortSignal): Promise<string> {
  const { order, total, millis = 0 } = JSON.parse(`${job.record?.value}`);
  await sleep(millis, undefined, { signal });
  return JSON.stringify({ order, due: total });
}

if (process.argv.length !== 5) throw new Error("usage: worker.js ADDRESSES QUEUE OUTPUT_TOPIC");
const [addresses, queue, invoices] = process.argv.slice(2);
const brokers = addresses.split(",").map((address) => new JobServiceClient(address, credentials.createInsecure(), OPTIONS));
const running = new Set<AbortController>();
let current = 0;
let isStopping = false;

type Call<T> = (broker: JobServiceClient, options: CallOptions, done: (error: ServiceError | null, response: T) => void) => void;

/** Tries one broker. After a transient error it returns undefined, and the next call goes to the next broker. */
async function call<T>(timeoutMs: number, send: Call<T>): Promise<T | undefined> {
  const [broker, options] = [current, { deadline: Date.now() + timeoutMs }];
  try {
    return await new Promise<T>((resolve, reject) => {
      send(brokers[broker], options, (error, response) => (error ? reject(error) : resolve(response)));
    });
  } catch (error) {
    if (!isTransient(error)) throw error;
    console.error(`again, after ${error}`);
    if (current === broker) current = (broker + 1) % brokers.length;
    await sleep(200);
  }
}

/** Repeats a request with one receipt until it has an outcome. */
async function settle(items: DeepPartial<SettleRequest>, timeoutMs = 60_000): Promise<SettleResult> {
  const request = SettleRequest.create({ queue, ...items });
  for (; ; await sleep(200)) {
    const response = await call<SettleResponse>(timeoutMs, (semel, options, done) => semel.settle(request, new Metadata(), options, done));
    if (response && response.results[0].outcome !== Outcome.OUTCOME_RETRY) return response.results[0];
  }
}

/** Keeps a job leased until `lease` is aborted, and aborts it if the lease is lost. */
async function extend({ receipt, leaseMs }: Job, lease: AbortController): Promise<void> {
  while (await sleep(leaseMs / 3, true, { signal: lease.signal }).catch(() => false)) {
    const { outcome } = await settle({ extensions: [{ receipt, leaseMs }] }, Math.max(leaseMs / 3, 2000));
    if (outcome !== Outcome.OUTCOME_APPLIED) lease.abort();
  }
}

/** Runs a job, and keeps it leased until its result is stored. */
async function handle(job: Job): Promise<void> {
  console.log(`billing ${job.id}, attempt ${job.attempt}`);
  const [receipt, lease] = [job.receipt, new AbortController()];
  running.add(lease);
  void extend(job, lease);
  const { outcome, error } = await bill(job, lease.signal).then(
    (invoice) => settle({ acks: [{ receipt, outputs: [{ topic: invoices, valueText: invoice }] }] }),
    (cause) => settle(lease.signal.aborted ? { releases: [{ receipt }] } : { nacks: [{ receipt, error: `${cause?.stack ?? cause}` }] }),
  );
  if (outcome !== Outcome.OUTCOME_APPLIED) console.error(`job ${job.id}: ${Outcome[outcome]} ${error?.message ?? ""}`);
  lease.abort();
  running.delete(lease);
}

/** Runs one job at a time. It never cancels a Receive, whose job would then count as failed, so it asks for a short wait. */
async function work(): Promise<void> {
  const request = ReceiveRequest.create({ queue, waitMs: 2000 });
  while (!isStopping) {
    const response = await call<ReceiveResponse>(30_000, (semel, options, done) => semel.receive(request, new Metadata(), options, done));
    for (const job of response?.jobs ?? []) await (isStopping ? settle({ releases: [{ receipt: job.receipt }] }) : handle(job));
  }
}

for (const signal of ["SIGTERM", "SIGINT"]) {
  process.on(signal, () => {
    if (isStopping) process.exit(1);
    isStopping = true;
    setTimeout(() => running.forEach((lease) => lease.abort()), SHUTDOWN_TIMEOUT_MS);
    setTimeout(() => process.exit(1), SHUTDOWN_TIMEOUT_MS + 3000);
  });
}
void Promise.all(Array.from({ length: CONCURRENCY }, work)).then(() => process.exit(0));
