// The dialog that checks and registers a schema.

import { post, session } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";
import { address, navigate } from "../lib/location.js";
import { openDialog } from "../ui/dialog.js";
import { input, pair, select, textarea, values } from "../ui/form.js";
import { failure, notice, toast } from "../ui/parts.js";
import { FORMATS, incompatible } from "../ui/schema.js";

/** @import { NewSchema, Reference, Schema, SchemaFormat } from "../api.js" */

/** The largest schema, in UTF-16. */
const FILE_BYTES_MAX = 2 ** 21 + 2;

/**
 * @param {string} [subject]
 * @param {Schema} [latest] The version to start from.
 */
export function editSchema(subject, latest) {
  const status = h("div", { class: "stack", "aria-live": "polite" });
  const references = h("div", { class: "stack" });
  const add = h("button", { type: "button", class: "small", click: () => addReference().querySelector("input")?.focus() }, "Add reference");
  const register = h("button", { class: "primary" }, "Register");
  const form = h(
    "form",
    { class: "stack", submit, input: () => replace(status) },
    pair(
      input("Subject", "subject", { required: true, value: subject, readonly: Boolean(subject), placeholder: "TOPIC-value" }),
      select("Format", "format", [["", "Detect from the schema"], ...Object.entries(FORMATS)], latest?.format),
    ),
    textarea("Schema", "schema", { rows: 14, required: true, placeholder: "Paste a schema, or choose a file below" }),
    input("Schema file", "file", { type: "file", click: forgetFile, change: load }),
    references,
    h("div", {}, add),
    status,
    // Check comes before Register, so that Enter in a field changes nothing.
    h(
      "footer",
      {},
      h("button", { type: "button", click: () => dialog.close() }, "Cancel"),
      h("button", {}, "Check"),
      !session.readOnly && register,
    ),
  );
  form.schema.value = latest?.text ?? "";
  for (const reference of latest?.references ?? []) addReference(reference);
  const dialog = openDialog(session.readOnly ? "Check a schema" : latest ? "Register a new version" : "Register a schema", form, "large");

  /** @param {Reference} [reference] */
  function addReference(reference) {
    const click = () => {
      row.remove();
      replace(status);
      add.focus();
    };
    const row = h(
      "div",
      { class: "reference" },
      input("Reference name", "referenceName", { required: true, value: reference?.name, placeholder: "Type, import path or $ref" }),
      input("Its subject", "referenceSubject", { required: true, value: reference?.subject }),
      input("Its version", "referenceVersion", { type: "number", min: 1, value: reference?.version, placeholder: "Latest" }),
      h("button", { type: "button", "aria-label": "Remove reference", click }, "Remove"),
    );
    return references.appendChild(row);
  }

  /** Otherwise, choosing the same file again after editing it would not load it. */
  function forgetFile() {
    form.file.value = "";
  }

  async function load() {
    try {
      const [file] = form.file.files;
      if (file) form.schema.value = await readText(file);
    } catch (error) {
      forgetFile();
      replace(status, failure(error));
    }
  }

  /** @returns {NewSchema} */
  function entered() {
    const given = values(form);
    return {
      subject: subject ?? given.subject?.trim() ?? "",
      format: /** @type {SchemaFormat | undefined} */ (given.format),
      text: form.schema.value,
      references: [...references.children].map((row) => {
        const [name = "", subject = "", version] = [...row.querySelectorAll("input")].map((field) => field.value.trim());
        return { name, subject, version: Number(version || -1) };
      }),
    };
  }

  /** @param {Event} event */
  async function submit(event) {
    event.preventDefault();
    if (form.ariaBusy) return;
    form.ariaBusy = "true";
    replace(status, h("p", { class: "muted loading" }, "Checking…"));
    try {
      const registers = event instanceof SubmitEvent && event.submitter === register;
      const schema = entered();
      const result = await post(registers ? "/api/subject/register" : "/api/subject/check", schema);
      const level = result.compatibility ? ` (${result.compatibility})` : "";
      if (!result.compatible) {
        replace(status, incompatible(`This schema is not compatible with ${schema.subject}${level}.`, result.causes));
      } else if (registers) {
        if (dialog.open) navigate(address("/subject", { id: schema.subject, version: result.version }));
        toast(`The schema is registered with id ${result.id}.`);
      } else {
        const checked =
          result.compatibility === "NONE"
            ? "valid. The subject does not require compatibility"
            : `compatible with ${schema.subject}${level}`;
        replace(status, notice("good", `This schema is ${result.first ? "valid, and would be the subject's first version" : checked}.`));
      }
    } catch (error) {
      if (!dialog.open) toast(`The schema was not accepted: ${error instanceof Error ? error.message : error}`);
      replace(status, failure(error));
    }
    form.ariaBusy = null;
    status.scrollIntoView({ block: "start" });
  }
}

/**
 * UTF-8, or UTF-16 by its byte order mark, as Windows tools save it.
 * @param {File} file
 */
async function readText(file) {
  if (file.size > FILE_BYTES_MAX) throw new Error(`the file ${file.name} is too large: a schema may have 1 MiB`);
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = bytes[0] === 0xff ? "utf-16le" : bytes[0] === 0xfe ? "utf-16be" : "utf-8";
  try {
    const text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
    if (!text.includes("\0")) return text;
  } catch {
    // Reported below, with the file's name.
  }
  throw new Error(`the file ${file.name} is not UTF-8 or UTF-16 text`);
}
