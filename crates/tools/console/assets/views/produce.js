// Writing one record.

import { get, post, session } from "../lib/api.js";
import { count, sentence } from "../lib/format.js";
import { hexToBase64 } from "../lib/payload.js";
import { formDialog } from "../ui/dialog.js";
import { assignments, checkbox, input, optionalNumber, pair, select, textarea } from "../ui/form.js";
import { notice } from "../ui/parts.js";
import { schemaFields } from "./produce-schema.js";

/** @param {string} topic */
export async function produce(topic) {
  const { pathname } = location;
  // Before the dialog opens, so that a quick user does not write plain text to a topic that has a schema.
  const found = session.registry ? await get("/api/topic/schemas", { name: topic }).catch((error) => new Error(error.message)) : null;
  if (location.pathname !== pathname || document.querySelector("dialog[open]")) return;
  const schemas = found instanceof Error ? null : found;
  formDialog({
    title: `Produce to ${topic}`,
    verb: "Produce",
    content: [
      found instanceof Error && notice("warn", "The topic's schemas could not be loaded.", sentence(found.message)),
      input("Key", "key", { placeholder: "None" }),
      session.registry && schemaFields("Key", schemas?.key ? `${topic}-key` : null),
      textarea("Value", "value", { rows: 6 }),
      session.registry && schemaFields("Value", schemas?.value ? `${topic}-value` : null),
      checkbox("Tombstone (null value)", "tombstone"),
      textarea("Headers", "headers", { rows: 2 }, "One NAME=VALUE per line."),
      pair(
        select(session.registry ? "Encoding without a subject" : "Key and value encoding", "encoding", ["text", "hex"]),
        input("Partition", "partition", { type: "number", min: 0, placeholder: "Chosen by key" }),
      ),
    ],
    submit: async (form) => {
      if (form.tombstone && form.value) throw new Error("a tombstone cannot have a value");
      const encode = (/** @type {"key" | "value"} */ part) => {
        const [text, subject] = [form[part] ?? "", form[`${part}Subject`]?.trim()];
        if (subject) return { schema: { subject, message: form[`${part}Message`], json: text } };
        return form.encoding === "hex" ? { base64: hexToBase64(text) } : { text };
      };
      const written = await post("/api/records/produce", {
        topic,
        partition: optionalNumber(form.partition),
        key: form.key === undefined ? null : encode("key"),
        value: form.tombstone ? null : encode("value"),
        headers: assignments(form.headers).map(([key, text]) => ({ key, value: { text } })),
      });
      return `The record was written to offset ${count(written.offset)} of partition ${written.partition}.`;
    },
  });
}
