// Each order stored once and billed once, with generated stubs and the address of any broker, or of a load balancer.
//
//     npm ci && npm run build
//     semel topic create orders; semel topic create invoices
//     echo order-123 | node dist/orders.js take 127.0.0.1:9190 orders
//     node dist/orders.js bill 127.0.0.1:9190 orders invoices
import { createInterface } from "node:readline";
import { Metadata, credentials } from "@grpc/grpc-js";
import { OPTIONS, retry } from "./connection";
import { MessagingServiceClient, PublishRequest, type PublishResponse, SubscribeRequest, type SubscribeResponse } from "./semel/v1/messaging";

/** The idempotency key makes it safe to call this again, also after a restart. */
async function take(semel: MessagingServiceClient, topic: string, order: string): Promise<void> {
  const request = PublishRequest.create({ records: [{ topic, value: Buffer.from(order), idempotencyKey: order }] });
  const { results: [result] } = await new Promise<PublishResponse>((resolve, reject) =>
    semel.publish(request, new Metadata(), { deadline: Date.now() + 10_000 }, (error, response) => (error ? reject(error) : resolve(response))));
  console.log(`${order} ${result.duplicate ? "was already" : "is"} at ${result.partition}/${result.offset}`);
}

/** An acknowledgement and its outputs are one transaction. */
async function bill(semel: MessagingServiceClient, orders: string, invoices: string): Promise<void> {
  const stream = semel.subscribe();
  stream.write(SubscribeRequest.create({ subscription: { groupId: `${orders}-billing`, topics: [orders] } }));
  for await (const response of stream as AsyncIterable<SubscribeResponse>) {
    for (const order of response.records) {
      const invoice = { topic: invoices, value: Buffer.from(`invoice for ${order.value}`) };
      stream.write(SubscribeRequest.create({ ack: { positions: [order.position!], outputs: [invoice] } }));
    }
  }
}

async function main([command, address, orders, invoices]: string[]): Promise<void> {
  const semel = new MessagingServiceClient(address, credentials.createInsecure(), OPTIONS);
  if (command === "take") {
    for await (const order of createInterface(process.stdin)) await retry(() => take(semel, orders, order));
  } else {
    await retry(() => bill(semel, orders, invoices));
  }
  semel.close();
}

void main(process.argv.slice(2));
