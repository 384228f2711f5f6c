// The deprecated Process call. For a new application, start with worker.ts.
// Bills orders concurrently. Each order gets exactly one invoice or one dead-letter record.
//
//     npm ci && npm run build
//     semel topic create orders invoices orders.dead
//     echo 250 | semel produce orders
//     node dist/process.js 127.0.0.1:9190 orders invoices
import { setTimeout as sleep } from "node:timers/promises";
import { credentials } from "@grpc/grpc-js";
import { OPTIONS, retry } from "./connection";
import { type DeepPartial, type Delivery, ProcessRequest, type ProcessResponse, QueueServiceClient } from "./semel/queue/v1/queue";
import type { ReceivedRecord } from "./semel/v1/messaging";

const HANDLERS = 8;
const ACK_TIMEOUT_MS = 10_000;

/** Replace this with your own work, and give that a timeout. Here, an order's value is the milliseconds that it takes. */
async function bill(order: ReceivedRecord): Promise<Buffer> {
  const millis = Number(`${order.value}`);
  if (!Number.isInteger(millis)) throw new Error(`not a number: ${order.value}`);
  await sleep(millis);
  return Buffer.from(`invoice for ${order.key ?? ""}`);
}

/** Runs one stream. If it fails, the next stream receives the uncommitted orders again. */
async function work(semel: QueueServiceClient, orders: string, invoices: string): Promise<void> {
  const stream = semel.process();
  const send = (request: DeepPartial<ProcessRequest>) => stream.writable && stream.write(ProcessRequest.create(request));

  async function handle({ id, record, deliveryCount }: Delivery): Promise<void> {
    console.log(`billing ${record!.key ?? ""}, attempt ${deliveryCount}`);
    const extending = setInterval(() => send({ extensions: [{ id }] }), ACK_TIMEOUT_MS / 3);
    try {
      send({ acks: [{ id, outputs: [{ topic: invoices, value: await bill(record!) }] }] });
    } catch (error) {
      send({ nacks: [{ id, error: `${error}` }] });
    } finally {
      clearInterval(extending);
    }
  }

  const limits = { maxInFlight: HANDLERS, ackTimeoutMs: ACK_TIMEOUT_MS };
  send({ subscription: { groupId: `${orders}-workers`, topics: [orders], deadLetterTopic: `${orders}.dead`, ...limits } });
  for await (const response of stream as AsyncIterable<ProcessResponse>) {
    for (const delivery of response.deliveries) void handle(delivery); // maxInFlight limits how many run.
    for (const { id, message } of response.rejections) console.error(`delivery ${id}: ${message}`);
  }
}

const [address, orders, invoices] = process.argv.slice(2);
const semel = new QueueServiceClient(address, credentials.createInsecure(), OPTIONS);
void retry(() => work(semel, orders, invoices));
