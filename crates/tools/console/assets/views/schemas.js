// The registry's subjects, and those of one topic.

import { get, session } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { UNKNOWN } from "../lib/format.js";
import { address } from "../lib/location.js";
import { action } from "../ui/dialog.js";
import { filters } from "../ui/form.js";
import { subjectLink } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, heading, mono, muted, notice } from "../ui/parts.js";
import { FORMATS, schemaText } from "../ui/schema.js";
import { listing, pagedTable } from "../ui/table.js";
import { editSchema } from "./schema-editor.js";
import { topicHeading } from "./topic.js";

/** @param {AbortSignal} view */
export function schemasView(view) {
  if (!session.registry) {
    const hint = ["To see schemas and decode records, start the console with ", mono("--registry URL"), "."];
    return [heading("Schemas"), card(null, empty("No schema registry is configured", hint))];
  }
  return [
    heading("Schemas", { actions: action("Register schema", () => editSchema(), { kind: "primary" }) }),
    filters(),
    // Hosted registries limit the rate of requests, so schema pages do not refresh by themselves.
    live(view, null, async (signal) => {
      const page = await get("/api/subjects", listing(), signal);
      const subjects = pagedTable(page, {
        label: "Subjects",
        key: (row) => row.name,
        opens: true,
        empty: empty("No schemas yet", "A subject that you may read appears here when you or a producer registers its first schema."),
        columns: [
          { title: "Subject", kind: "name", sort: "name", cell: (row) => subjectLink(row.name) },
          { title: "Format", cell: (row) => (row.format ? badge("plain", FORMATS[row.format]) : UNKNOWN) },
          { title: "Compatibility", cell: (row) => row.compatibility ?? UNKNOWN },
          { title: "Latest version", kind: "number", cell: (row) => row.version ?? UNKNOWN },
          { title: "Schema id", kind: "number", cell: (row) => row.id ?? UNKNOWN },
        ],
      });
      return [page.rows.some((row) => !row.format) && notice("warn", "The registry did not describe every subject."), card(null, subjects)];
    }),
  ];
}

/**
 * @param {AbortSignal} view
 * @param {string} topic
 */
export function topicSchemasView(view, topic) {
  return [
    topicHeading(topic),
    live(view, null, async (signal) => {
      const found = await get("/api/topic/schemas", { name: topic }, signal);
      const others = h("a", { href: address("/schemas", { q: topic }) }, "Find other subjects with this topic's name");
      return [part("Value", `${topic}-value`, found.value), part("Key", `${topic}-key`, found.key), h("div", {}, others)];
    }),
  ];
}

/**
 * @param {string} title
 * @param {string} subject
 * @param {import("../api.js").SubjectVersion | null} schema
 */
function part(title, subject, schema) {
  if (!schema) {
    const register = action("Register", () => editSchema(subject), { kind: "small", subject });
    return card(title, empty(`No ${title.toLowerCase()} schema`, ["The registry has no subject ", mono(subject), "."]), register);
  }
  const about = chips(subjectLink(subject), muted(`version ${schema.version}, id ${schema.id}`), badge("plain", FORMATS[schema.format]));
  return card(title, schemaText(schema.text, schema.format), about);
}
