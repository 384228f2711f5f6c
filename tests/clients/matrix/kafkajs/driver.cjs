// The client matrix's driver for KafkaJS. See ../README.md.
const { createInterface } = require("node:readline");
const { Kafka } = require("kafkajs");

const [mode, broker = "", ...rest] = process.argv.slice(2);
// Its own logger writes to standard output.
const kafka = new Kafka({ brokers: [broker], logCreator: () => (entry) => console.error(JSON.stringify(entry.log)) });

/** @param {string[]} args */
async function produce([topic = ""]) {
  const producer = kafka.producer();
  await producer.connect();
  for await (const line of createInterface({ input: process.stdin })) {
    const messages = line.split(" ").map((word) => ({ key: word, value: word, headers: { "idempotency-key": word } }));
    const reports = await producer.send({ topic, messages }).catch(console.error);
    console.log(messages.map((_, index) => (reports ? Number(reports[0]?.baseOffset) + index : "failed")).join(" "));
  }
}

/** @param {string[]} args */
async function consume([groupId = "", _isolation, ...topics]) {
  const consumer = kafka.consumer({ groupId });
  await consumer.connect();
  for (const topic of topics) await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ topic, message: { offset, key, value } }) => {
      console.log([topic, offset, key?.toString("hex"), value?.toString("hex")].join());
    },
  });
}

(mode === "produce" ? produce : consume)(rest);
