// Records in a table, and one record whole as JSON, text or hex.

import { get } from "../lib/api.js";
import { h, multiline, replace } from "../lib/dom.js";
import { bytes, count, timestamp } from "../lib/format.js";
import { remember } from "../lib/location.js";
import { hex, hexDump, indentJson, isJson, toBytes } from "../lib/payload.js";
import { openDialog } from "../ui/dialog.js";
import { badge, chips, facts, failure, mono, muted } from "../ui/parts.js";
import { table } from "../ui/table.js";

/** @import { Data, LogRecord } from "../api.js" */
/** @import { Child } from "../lib/dom.js" */

const PREVIEW_MAX = 200;
/** More would make the page slow. The download has the rest. */
const SHOWN_MAX = 65_536;
const HEADERS_MAX = 200;

const TONES = /** @type {const} */ ({ committed: "good", aborted: "bad", open: "warn", unknown: "plain" });

/**
 * @param {string} topic
 * @param {LogRecord[]} records
 * @param {Child} nothing
 */
export function recordTable(topic, records, nothing) {
  const open = (/** @type {LogRecord} */ { partition, offset }) => {
    const click = () => openRecord(topic, partition, offset);
    return h(
      "button",
      { type: "button", class: "link", "aria-label": `Offset ${count(offset)} of partition ${partition}`, click },
      count(offset),
    );
  };
  const content = table(records, {
    label: "Records",
    key: (record) => `${record.partition}/${record.offset}`,
    rowClass: (record) => (record.marker ? "marker" : record.state),
    empty: nothing,
    columns: [
      { title: "Partition", kind: "number", cell: (record) => record.partition },
      { title: "Offset", kind: "number", cell: open },
      { title: "State", kind: "nowrap", cell: state },
      { title: "Local time", kind: "nowrap secondary", cell: (record) => muted(timestamp(record.timestamp)) },
      { title: "Key", kind: "clip key", cell: (record) => !record.marker && preview(record.key) },
      {
        title: "Value",
        kind: "clip value",
        cell: (record) => (record.marker ? `Ends a transaction of producer ${record.producerId}` : preview(record.value)),
      },
      records.some((record) => record.headers.length > 0) && {
        title: "Headers",
        kind: "number",
        cell: (record) => record.headers.length || "",
      },
    ],
  });
  return records.length > 0 ? h("div", { class: "records" }, content) : content;
}

/**
 * The start of a key or value, on one line.
 * @param {Data | null} data
 * @param {number} [length]
 */
export function preview(data, length = PREVIEW_MAX) {
  if (data === null) return muted("null");
  if (data.size === 0) return muted("empty");
  const text = data.text ?? hex(toBytes(data).subarray(0, length));
  return mono(data.text === undefined && muted("hex "), text.slice(0, length), text.length > length && "…");
}

/**
 * @param {string} topic
 * @param {number} partition
 * @param {number} offset
 */
export function openRecord(topic, partition, offset) {
  const content = h("div", { class: "stack" }, h("p", { class: "empty loading" }, "Loading…"));
  const close = h("button", { type: "button", click: () => dialog.close() }, "Close");
  const dialog = openDialog(`Offset ${count(offset)} of ${topic}-${partition}`, [content, h("footer", {}, close)], "large");
  remember({ record: `${partition}/${offset}` });
  dialog.addEventListener("close", () => remember({ record: null }));
  get("/api/record", { topic, partition, offset }).then(
    (record) => replace(content, details(record, `${topic}-${partition}-${offset}`)),
    (error) => replace(content, failure(error)),
  );
}

/** @param {LogRecord} record */
function state(record) {
  if (record.marker) return badge("plain", `${record.marker} marker`);
  const isHeld = record.held && record.state === "committed";
  return [badge(TONES[record.state], record.state), isHeld && [" ", badge("warn", "held", "It lies behind an open transaction.")]];
}

/** @param {LogRecord} record */
function meaning(record) {
  if (record.marker) return "It ends a transaction in this partition. No consumer gets it.";
  if (record.state === "aborted") return "Its transaction was aborted. Consumers with read_committed never get it.";
  if (record.state === "open") return "Its transaction has not ended. Consumers with read_committed wait for that.";
  if (record.state === "unknown") return "It lies behind an open transaction, and its own marker is too far ahead to be looked for.";
  if (record.held) return "Consumers with read_committed get it when an earlier transaction has ended.";
  return record.transactional ? "Its transaction was committed." : "It was written outside of a transaction.";
}

/**
 * @param {LogRecord} record
 * @param {string} fileName
 */
function details(record, fileName) {
  const about = facts({
    State: chips(state(record), meaning(record)),
    "Local time": timestamp(record.timestamp),
    Producer: record.producerId !== null && `${record.producerId}, epoch ${record.producerEpoch}`,
  });
  if (record.marker) return about;
  return [
    about,
    payload("Key", record.key, `${fileName}.key`),
    payload("Value", record.value, `${fileName}.value`),
    headers(record.headers),
  ];
}

/** @param {LogRecord["headers"]} all */
function headers(all) {
  const rows = all.slice(0, HEADERS_MAX).map(({ key, value }) => [h("dt", {}, mono(key)), h("dd", {}, preview(value, 4096))]);
  const note = all.length > HEADERS_MAX && muted(`The first ${HEADERS_MAX} of ${count(all.length)}`);
  return all.length > 0 && h("div", { class: "block" }, chips(h("h3", {}, "Headers"), note), h("dl", { class: "facts" }, rows));
}

/**
 * @param {string} title
 * @param {Data | null} data
 * @param {string} fileName
 */
function payload(title, data, fileName) {
  if (data === null || data.size === 0) return chips(h("h3", {}, title), preview(data));
  const content = toBytes(data);
  const text = data.text ?? new TextDecoder().decode(content);
  /** @type {[name: string, render: () => Child][]} */
  const formats = [
    ["Text", () => multiline(text.slice(0, SHOWN_MAX))],
    ["Hex", () => multiline(hexDump(content.subarray(0, SHOWN_MAX)))],
  ];
  if (data.text === undefined) formats.reverse();
  else if (text.length <= SHOWN_MAX && isJson(text)) formats.unshift(["JSON", () => highlighted(text)]);

  const output = h("pre", { tabindex: 0, role: "group", "aria-label": title });
  const buttons = formats.map(([name, render]) => {
    const click = () => {
      for (const button of buttons) button.ariaPressed = String(button.textContent === name);
      output.className = `payload ${name.toLowerCase()}`;
      replace(output, render());
    };
    return h("button", { type: "button", class: "small", "aria-label": `${title} as ${name}`, click }, name);
  });
  buttons[0]?.click();
  const isWhole = content.length === data.size;
  const save = h(
    "button",
    { type: "button", class: "small", click: () => download(content, fileName) },
    isWhole ? "Download" : `Download ${bytes(content.length)}`,
  );
  const size = muted(bytes(data.size), content.length > SHOWN_MAX && ", of which the start is shown");
  return h(
    "div",
    { class: "block" },
    h("div", { class: "heading" }, h("div", {}, chips(h("h3", {}, title), size)), chips(buttons, save)),
    output,
  );
}

/** @param {string} json */
function highlighted(json) {
  return indentJson(json).flatMap(({ text, kind }) => (kind ? [h("span", { class: `json-${kind}` }, text)] : multiline(text)));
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
