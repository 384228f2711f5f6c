// Writing one record.

import { post } from "../lib/api.js";
import { count } from "../lib/format.js";
import { hexToBase64 } from "../lib/payload.js";
import { formDialog } from "../ui/dialog.js";
import { assignments, checkbox, input, optionalNumber, pair, select, textarea } from "../ui/form.js";

/** @param {string} topic */
export function produce(topic) {
  formDialog({
    title: `Produce to ${topic}`,
    verb: "Produce",
    content: [
      input("Key", "key", { placeholder: "None" }),
      textarea("Value", "value", { rows: 6 }),
      checkbox("Tombstone (null value)", "tombstone"),
      textarea("Headers", "headers", { rows: 2 }, "One NAME=VALUE per line."),
      pair(
        select("Key and value encoding", "encoding", ["text", "hex"]),
        input("Partition", "partition", { type: "number", min: 0, placeholder: "Chosen by key" }),
      ),
    ],
    submit: async (form) => {
      if (form.tombstone && form.value) throw new Error("a tombstone cannot have a value");
      const encode = (/** @type {string} */ text) => (form.encoding === "hex" ? { base64: hexToBase64(text) } : { text });
      const written = await post("/api/records/produce", {
        topic,
        partition: optionalNumber(form.partition),
        key: form.key === undefined ? null : encode(form.key),
        value: form.tombstone ? null : encode(form.value ?? ""),
        headers: assignments(form.headers).map(([key, text]) => ({ key, value: { text } })),
      });
      return `The record was written to offset ${count(written.offset)} of partition ${written.partition}.`;
    },
  });
}
