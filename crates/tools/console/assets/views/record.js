// Records in a table, and the dialog that shows one record.

import { get } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";
import { count, timestamp } from "../lib/format.js";
import { remember } from "../lib/location.js";
import { openDialog } from "../ui/dialog.js";
import { badge, chips, facts, failure, mono, muted } from "../ui/parts.js";
import { headerValue, payload, preview } from "../ui/payload.js";
import { table } from "../ui/table.js";

/** @import { LogRecord } from "../api.js" */
/** @import { Child } from "../lib/dom.js" */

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
    opens: true,
    empty: nothing,
    columns: [
      { title: "Partition", kind: "number", cell: (record) => record.partition },
      { title: "Offset", kind: "number", cell: open },
      { title: "State", kind: "nowrap state", cell: state },
      { title: "Local time", kind: "nowrap time", cell: (record) => muted(timestamp(record.timestamp)) },
      { title: "Key", kind: "clip key", cell: (record) => !record.marker && preview(record.key) },
      {
        title: "Value",
        kind: "clip value",
        cell: (record) => (record.marker ? `Ends a transaction of producer ${record.producerId}` : preview(record.value)),
      },
      records.some((record) => record.headers.length > 0) && {
        title: "Headers",
        kind: "number secondary",
        cell: (record) => record.headers.length || "",
      },
    ],
  });
  return records.length > 0 ? h("div", { class: "records" }, content) : content;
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
  return [
    badge(TONES[record.state], record.state),
    isHeld && [" ", badge("warn", "blocked", "An earlier transaction in this partition is still open.")],
  ];
}

/** @param {LogRecord} record */
function meaning(record) {
  if (record.marker) return "This marker ends a transaction in this partition. Consumers do not receive it.";
  if (record.state === "aborted") return "Its transaction was aborted. Consumers with read_committed never receive it.";
  if (record.state === "open") return "Its transaction is still open. Consumers with read_committed wait until it ends.";
  if (record.state === "unknown") return "The console did not find its transaction's commit or abort marker within the read-ahead limit.";
  if (record.held) return "Consumers with read_committed receive it after an earlier open transaction ends.";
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

/**
 * @param {LogRecord["headers"]} all
 * @param {number} [total] If `all` has only the first ones.
 */
export function headers(all, total = all.length) {
  const rows = all.slice(0, HEADERS_MAX).map(({ key, value }) => [h("dt", {}, mono(key)), h("dd", {}, headerValue(key, value))]);
  const note = total > HEADERS_MAX && muted(`The first ${HEADERS_MAX} of ${count(total)}`);
  return all.length > 0 && h("div", { class: "block" }, chips(h("h3", {}, "Headers"), note), h("dl", { class: "facts" }, rows));
}
