// Keys, values and headers: a one-line preview, and a viewer for JSON, text, hex and base64.

import { h, multiline, replace, visible } from "../lib/dom.js";
import { bytes, sentence } from "../lib/format.js";
import { asInteger, hex, hexDump, indentJson, isJson, readable, toBytes, unescapeJson } from "../lib/payload.js";
import { copyButton } from "./copy.js";
import { badge, chips, mono, muted, notice } from "./parts.js";
import { FORMATS } from "./schema.js";

/** @import { Data, Decoded } from "../api.js" */
/** @import { Child } from "../lib/dom.js" */

const PREVIEW_MAX = 200;
const HEADER_PREVIEW_MAX = 4096;
/** More would make the page slow. A copy or a download includes the rest. */
const SHOWN_MAX = 65_536;

/**
 * The start of a key or value, on one line.
 * @param {Data | null} data
 * @param {number} [length]
 */
export function preview(data, length = PREVIEW_MAX) {
  if (data === null) return muted("null");
  const { schema } = data;
  if (data.size === 0 && !schema) return muted("empty");
  const decoded = schema?.json && unescapeJson(schema.json);
  const text = decoded ?? readable(data) ?? hex(toBytes(data).subarray(0, length));
  const tag = !decoded && data.text === undefined && [h("span", { class: "binary", title: describe(data) }, "hex"), " "];
  return mono(schema && [schemaTag(schema), " "], tag, text.slice(0, length).replace(/\p{Cs}$/u, ""), text.length > length && "…");
}

/**
 * Says why some of these keys and values are shown as bytes.
 * @param {{ key: Data | null, value: Data | null }[]} records
 */
export function undecodedNotice(records) {
  const errors = new Set(records.flatMap(({ key, value }) => [value?.schema?.error ?? [], key?.schema?.error ?? []].flat()));
  const first = [...errors].slice(0, 3).map((error) => h("p", {}, sentence(error)));
  return errors.size > 0 && notice("warn", "Some records could not be decoded.", first);
}

/**
 * @param {string} name
 * @param {Data | null} data
 */
export function headerValue(name, data) {
  if (data === null || data.size === 0) return preview(data);
  const text = h("span", {}, preview(data, HEADER_PREVIEW_MAX), data.text === undefined && muted(` (${describe(data)})`));
  return h("div", { class: "header-value" }, text, copier(`header ${visible(name)}`, data, toBytes(data), "Text"));
}

/**
 * @param {string} title
 * @param {Data | null} data
 * @param {string} fileName
 */
export function payload(title, data, fileName) {
  if (data === null || (data.size === 0 && !data.schema)) return chips(h("h3", {}, title), preview(data));
  const content = toBytes(data);
  const output = h("pre", { tabindex: 0, role: "group", "aria-label": title });
  const copying = h("span");
  const buttons = formats(data, content).map(([name, render]) => {
    const click = () => {
      for (const button of buttons) button.ariaPressed = String(button.textContent === name);
      output.className = `payload ${name.toLowerCase()}`;
      replace(output, render());
      replace(copying, copier(title.toLowerCase(), data, content, name));
    };
    return h("button", { type: "button", class: "small", "aria-label": `${title} as ${name}`, click }, name);
  });
  buttons[0]?.click();
  const label = content.length === data.size ? "Download" : `Download the first ${bytes(content.length)}`;
  const save = h("button", { type: "button", class: "small", click: () => download(content, fileName) }, label);
  const { schema } = data;
  const about = muted(describe(data), Math.max(content.length, schema?.json?.length ?? 0) > SHOWN_MAX && "; only the beginning is shown");
  const link =
    schema?.format &&
    chips(
      badge("info", FORMATS[schema.format]),
      schema.name && h("code", {}, schema.name),
      h("a", { href: `/schemas/${schema.id}` }, `Schema ${schema.id}`),
    );
  const head = h(
    "div",
    { class: "heading" },
    h("div", {}, chips(h("h3", {}, title), about, link)),
    chips(h("span", { class: "switch" }, buttons), copying, save),
  );
  const problem =
    schema?.error && notice("warn", `The ${title.toLowerCase()} could not be decoded with schema ${schema.id}.`, sentence(schema.error));
  return h("div", { class: "block" }, head, problem, output);
}

/** @param {Decoded} schema */
function schemaTag({ id, format, error }) {
  if (error || !format) return h("span", { class: "tag warn", title: error }, "not decoded");
  // The keyboard reaches this link in the open record, so that Tab moves from row to row.
  return h(
    "a",
    { class: "tag info", tabindex: -1, href: `/schemas/${id}`, title: `Schema ${id}` },
    `${FORMATS[format]} #${id.split("-")[0]}`,
  );
}

/** @param {Data} data */
function describe(data) {
  if (data.text !== undefined || data.schema?.json) return bytes(data.size);
  return [`binary, ${bytes(data.size)}`, asInteger(data)].filter(Boolean).join(", ");
}

/**
 * The formats that suit the data, with the default first.
 * @param {Data} data
 * @param {Uint8Array} content
 * @returns {[name: string, render: () => Child][]}
 */
function formats(data, content) {
  const start = content.subarray(0, SHOWN_MAX);
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(start, { stream: start.length < data.size });
  const Text = () => multiline(text);
  const Hex = () => [
    h("span", { class: "dump-wide" }, document.createTextNode(hexDump(start, 16))),
    h("span", { class: "dump-narrow" }, document.createTextNode(hexDump(start, 8))),
  ];
  const Base64 = () => data.base64?.slice(0, Math.ceil(SHOWN_MAX / 3) * 4);
  const json = data.schema?.json;
  const raw = data.text === undefined ? { Hex, Base64, Text } : { Text, Hex };
  if (json)
    return Object.entries({ JSON: () => highlighted(json.slice(0, SHOWN_MAX)), ...(data.text === undefined ? { Hex, Base64 } : raw) });
  if (data.text === undefined) return Object.entries(raw);
  return Object.entries(isJson(data.text) ? { JSON: () => highlighted(text), ...raw } : raw);
}

/**
 * Copies the stored or decoded data, never the reformatted text. Binary data is encoded, because the clipboard would corrupt it.
 * @param {string} subject
 * @param {Data} data
 * @param {Uint8Array} content
 * @param {string} format
 */
function copier(subject, { size, text, base64 = "", schema }, content, format) {
  const json = format === "JSON" && schema?.json;
  if (json) return schema.truncated ? muted("Too large to copy") : copyButton(subject, () => json, "Copy JSON");
  if (content.length < size) return muted("Too large to copy");
  if (format === "Base64") return copyButton(subject, () => base64, "Copy base64");
  return format === "Hex" || text === undefined ? copyButton(subject, () => hex(content), "Copy hex") : copyButton(subject, () => text);
}

/** @param {string} json */
function highlighted(json) {
  return indentJson(json).flatMap(({ text, kind }) =>
    kind ? [h("span", { class: `json-${kind}` }, unescapeJson(text))] : multiline(text),
  );
}

/**
 * @param {Uint8Array<ArrayBuffer>} content
 * @param {string} fileName
 */
export function download(content, fileName) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  h("a", { href, download: fileName }).click();
  URL.revokeObjectURL(href);
}
