// A subject's versions, the comparison of two of them, and a schema by its id.

import { get, session } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, UNKNOWN } from "../lib/format.js";
import { address, changed, numberParameter, refresh } from "../lib/location.js";
import { copyButton } from "../ui/copy.js";
import { subjectLink } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, figures, heading, mono, notice, tabs, toast } from "../ui/parts.js";
import { download } from "../ui/payload.js";
import { FORMATS, incompatible, schemaDiff, schemaText } from "../ui/schema.js";
import { table } from "../ui/table.js";
import { editSchema } from "./schema-editor.js";

/** @import { Incompatibility, Schema } from "../api.js" */

const EXTENSIONS = { AVRO: "avsc", PROTOBUF: "proto", JSON: "json" };

/**
 * @param {AbortSignal} view
 * @param {string} name
 */
export function subjectView(view, name) {
  return [
    subjectHeading(name),
    live(view, null, async (signal) => {
      const [{ versions, compatibility }, schema] = await Promise.all([
        get("/api/subject", { name }, signal),
        get("/api/subject/version", { name, version: numberParameter("version") }, signal),
      ]);
      return [
        figures({
          Format: FORMATS[schema.format],
          "Schema id": schema.id,
          Versions: count(versions.length),
          Compatibility: compatibility ?? UNKNOWN,
        }),
        h("div", { class: "toolbar" }, versionChoice("Version", "version", versions, schema.version)),
        ...definition(schema, `${name}-v${schema.version}`),
      ];
    }),
  ];
}

/**
 * @param {AbortSignal} view
 * @param {string} name
 */
export function compareView(view, name) {
  return [
    subjectHeading(name),
    live(view, null, async (signal) => {
      const { versions } = await get("/api/subject", { name }, signal);
      const [from, to] = [numberParameter("from") ?? versions.at(-2), numberParameter("to") ?? versions.at(-1)];
      if (!from || !to) return card(null, empty("Nothing to compare", "This subject has only one version."));
      const { lines, format, backward, forward, error } = await get("/api/subject/compare", { name, from, to }, signal);
      const [added, removed] = ["+", "-"].map((wanted) => lines.filter(([sign]) => sign === wanted).length);
      return [
        h("div", { class: "toolbar" }, versionChoice("From", "from", versions, from), versionChoice("To", "to", versions, to)),
        error
          ? notice("warn", "Compatibility could not be checked.", error)
          : h("div", { class: "stack" }, verdict(to, from, backward), verdict(from, to, forward)),
        card(
          "Changes",
          added || removed ? schemaDiff(lines, format) : empty("The definitions are the same"),
          chips(badge("good", `${count(added)} added`), badge("bad", `${count(removed)} removed`)),
        ),
      ];
    }),
  ];
}

/**
 * @param {AbortSignal} view
 * @param {string} id
 */
export function schemaView(view, id) {
  return [
    heading(`Schema ${id}`, { parent: ["Schemas", "/schemas"] }),
    live(view, null, async (signal) => {
      const schema = await get("/api/schema", { id }, signal);
      const subjects = table(schema.versions ?? [], {
        label: "Subjects",
        key: (row) => `${row.version}/${row.subject}`,
        opens: true,
        empty: empty(schema.versions ? "No current subject has this schema" : "The registry did not list this schema's subjects"),
        columns: [
          { title: "Subject", kind: "name", cell: (row) => subjectLink(row.subject, row.version) },
          { title: "Version", kind: "number", cell: (row) => row.version },
        ],
      });
      return [card("Subjects", subjects), ...definition(schema, `schema-${id}`)];
    }),
  ];
}

/** @param {string} id */
function subjectHeading(id) {
  const click = () =>
    get("/api/subject/version", { name: id }).then(
      (latest) => editSchema(id, latest),
      (error) => toast(`Cannot load the latest version: ${error.message}`),
    );
  const actions = h("button", { type: "button", class: "primary", click }, session.readOnly ? "Check a schema" : "New version");
  return h(
    "div",
    { class: "stack" },
    heading(id, { parent: ["Schemas", "/schemas"], actions }),
    tabs("Subject", [
      ["Definition", address("/subject", { id })],
      ["Compare versions", address("/subject/compare", { id })],
    ]),
  );
}

/**
 * @param {string} label
 * @param {string} name The parameter of the address.
 * @param {number[]} versions
 * @param {number} chosen
 */
function versionChoice(label, name, versions, chosen) {
  const all = versions.includes(chosen) ? versions : [chosen, ...versions];
  const note = (/** @type {number} */ version) => (version === versions.at(-1) ? " (latest)" : "");
  const options = all.toReversed().map((value) => h("option", { value, selected: value === chosen }, `Version ${value}${note(value)}`));
  const change = (/** @type {Event} */ { target }) => target instanceof HTMLSelectElement && refresh(changed({ [name]: target.value }));
  return h("div", { class: "field" }, h("label", { for: name }, label), h("select", { id: name, change }, options));
}

/**
 * @param {number} reader
 * @param {number} writer
 * @param {Incompatibility[]} causes
 */
function verdict(reader, writer, causes) {
  const direction = reader < writer ? "Forward" : "Backward";
  return causes.length === 0
    ? notice("good", `${direction} compatible: version ${reader} can read records of version ${writer}.`)
    : incompatible(`Not ${direction.toLowerCase()} compatible: version ${reader} cannot read all records of version ${writer}.`, causes);
}

/**
 * @param {Schema} schema
 * @param {string} fileName
 */
function definition({ text, format, references }, fileName) {
  const click = () => download(new TextEncoder().encode(text), `${fileName}.${EXTENSIONS[format]}`);
  const save = h("button", { type: "button", class: "small", click }, "Download");
  const copy = copyButton("schema", () => text);
  const referenced = table(references, {
    label: "References",
    key: (row) => row.name,
    opens: true,
    empty: null,
    columns: [
      { title: "Name", kind: "name", cell: (row) => mono(row.name) },
      { title: "Subject", kind: "name", cell: (row) => subjectLink(row.subject, row.version) },
      { title: "Version", kind: "number", cell: (row) => row.version },
    ],
  });
  return [
    references.length > 0 && card("References", referenced),
    card(`${FORMATS[format]} definition`, schemaText(text, format), chips(copy, save)),
  ];
}
