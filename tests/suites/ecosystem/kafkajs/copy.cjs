// Copies `in` to `out` exactly once. Any error ends it.
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, Partitioners } = require("kafkajs");

/**
 * @param {unknown} reason
 * @returns {never}
 */
function end(reason) {
  console.error(reason);
  process.exit(1);
}

/**
 * @param {import("kafkajs").Producer} producer
 * @param {import("kafkajs").Batch} batch
 * @returns {Promise<void>}
 */
async function copyBatch(producer, { topic, partition, messages }) {
  const last = messages.at(-1);
  if (!last) return;
  const transaction = await producer.transaction();
  await transaction.send({ topic: "out", messages: messages.map(({ key, value }) => ({ key, value, partition })) });
  const offset = String(BigInt(last.offset) + 1n);
  await transaction.sendOffsets({ consumerGroupId: "copy", topics: [{ topic, partitions: [{ partition, offset }] }] });
  // Keeps the transaction open for long enough to be killed in.
  await sleep(100);
  await transaction.commit();
}

/**
 * @param {string[]} brokers
 * @returns {Promise<void>}
 */
async function copy(brokers) {
  const kafka = new Kafka({ brokers });
  const createPartitioner = Partitioners.DefaultPartitioner;
  const producer = kafka.producer({ transactionalId: "copy", idempotent: true, maxInFlightRequests: 1, createPartitioner });
  await producer.connect();
  // KafkaJS ends its predecessor's transaction only when it begins its first, and does not ask for stable offsets.
  // So that must come before the consumer fetches its offsets, and the consumer must not fetch them again.
  await (await producer.transaction()).abort();
  const consumer = kafka.consumer({
    groupId: "copy",
    readUncommitted: false,
    sessionTimeout: 6000,
    heartbeatInterval: 1000,
    maxWaitTimeInMs: 500,
  });
  let joins = 0;
  consumer.on(consumer.events.GROUP_JOIN, () => ++joins > 1 && end("the group has rebalanced"));
  consumer.on(consumer.events.CRASH, ({ payload }) => end(payload.error));
  await consumer.connect();
  await consumer.subscribe({ topic: "in", fromBeginning: true });
  await consumer.run({ autoCommit: false, eachBatch: ({ batch }) => copyBatch(producer, batch).catch(end) });
}

copy((process.argv[2] ?? "").split(",")).catch(end);
