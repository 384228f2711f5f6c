// Keys, values and headers: a one-line preview, and a viewer for JSON, text, hex and base64.

import { h, multiline, replace, visible } from "../lib/dom.js";
import { bytes } from "../lib/format.js";
import { asInteger, hex, hexDump, indentJson, isJson, readable, toBytes, unescapeJson } from "../lib/payload.js";
import { copyButton } from "./copy.js";
import { chips, mono, muted } from "./parts.js";

/** @import { Data } from "../api.js" */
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
  if (data.size === 0) return muted("empty");
  const text = readable(data) ?? hex(toBytes(data).subarray(0, length));
  const tag = data.text === undefined && [h("span", { class: "binary", title: describe(data) }, "hex"), " "];
  return mono(tag, text.slice(0, length).replace(/\p{Cs}$/u, ""), text.length > length && "…");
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
  if (data === null || data.size === 0) return chips(h("h3", {}, title), preview(data));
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
  const about = muted(describe(data), content.length > SHOWN_MAX && "; only the beginning is shown");
  const head = h(
    "div",
    { class: "heading" },
    h("div", {}, chips(h("h3", {}, title), about)),
    chips(h("span", { class: "switch" }, buttons), copying, save),
  );
  return h("div", { class: "block" }, head, output);
}

/** @param {Data} data */
function describe(data) {
  if (data.text !== undefined) return bytes(data.size);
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
  if (data.text === undefined) return Object.entries({ Hex, Base64, Text });
  return Object.entries(isJson(data.text) ? { JSON: () => highlighted(text), Text, Hex } : { Text, Hex });
}

/**
 * Copies the stored data, never the reformatted text. Binary data is encoded, because the clipboard would corrupt it.
 * @param {string} subject
 * @param {Data} data
 * @param {Uint8Array} content
 * @param {string} format
 */
function copier(subject, { size, text, base64 = "" }, content, format) {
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
function download(content, fileName) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  h("a", { href, download: fileName }).click();
  URL.revokeObjectURL(href);
}
