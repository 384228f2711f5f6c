// The open transactions, and one transaction across its partitions, offsets and the groups that wait for it.

import { get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, dateTime, duration, UNKNOWN } from "../lib/format.js";
import { parameter } from "../lib/location.js";
import { action, formDialog } from "../ui/dialog.js";
import { explanation } from "../ui/explanation.js";
import { checkbox, filters } from "../ui/form.js";
import { groupLink, recordsLink, topicLink, topicLinks, transactionLink } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, empty, figures, heading, muted } from "../ui/parts.js";
import { listing, pagedTable, table } from "../ui/table.js";

/** @import { Transaction, TransactionRow } from "../api.js" */

/** @type {Record<TransactionRow["state"], [import("../ui/parts.js").Tone, string]>} */
const STATES = {
  Empty: ["plain", "idle"],
  Ongoing: ["warn", "open"],
  PrepareCommit: ["info", "committing"],
  PrepareAbort: ["info", "aborting"],
  CompleteCommit: ["good", "committed"],
  CompleteAbort: ["bad", "aborted"],
};

/** @param {AbortSignal} view */
export function transactionsView(view) {
  return [
    heading("Transactions"),
    filters(checkbox("Include completed transactions", "all", Boolean(parameter("all")))),
    live(view, 2000, async (signal) => {
      const all = Boolean(parameter("all"));
      const content = pagedTable(await get("/api/transactions", { ...listing(), all }, signal), {
        label: "Transactions",
        key: (row) => row.id,
        opens: true,
        empty: empty(
          all ? "No transactional ids" : "No transaction is open",
          "Transactions that you have permission to describe are listed here.",
        ),
        columns: [
          { title: "Transactional id", kind: "name", cell: (row) => transactionLink(row.id) },
          { title: "State", cell: state },
          { title: "Topics", kind: "name", cell: (row) => topicLinks(row.topics) },
          { title: "Started", kind: "nowrap", cell: (row) => dateTime(row.startedAt) },
          { title: "Open for", kind: "number", cell: (row) => duration(row.openForMs) },
          { title: "Timeout", kind: "number", cell: (row) => duration(row.timeoutMs) },
          { title: "Partitions", kind: "number", cell: (row) => count(row.partitionCount) },
          { title: "Producer", kind: "number", cell: (row) => row.producerId },
        ],
      });
      return card(null, content);
    }),
  ];
}

/**
 * @param {AbortSignal} view
 * @param {string} id
 */
export function transactionView(view, id) {
  /** @type {Transaction | undefined} */
  let shown;
  const aborting = action("Abort transaction", () => shown && abort(shown), { kind: "danger" });
  if (aborting) aborting.disabled = true;
  return [
    heading(id || "Transaction", { parent: ["Transactions", "/transactions"], actions: aborting }),
    explanation(view, "txn", id),
    live(view, 2000, async (signal) => {
      const transaction = await get("/api/transaction", { id }, signal);
      shown = transaction;
      if (aborting) aborting.disabled = transaction.state !== "Ongoing";
      const unknown = transaction.groupsKnown ? null : "Some groups could not be checked";
      return [
        summary(transaction),
        partitions(transaction),
        h(
          "div",
          { class: "columns" },
          groupOffsets("Waiting groups", transaction.waitingGroups, unknown ?? "No group is waiting for this transaction"),
          groupOffsets("Pending offset commits", transaction.offsets, unknown ?? "This transaction commits no offsets"),
        ),
      ];
    }),
  ];
}

/** @param {TransactionRow} row */
function state(row) {
  return badge(...STATES[row.state], row.state);
}

/** @param {Transaction} transaction */
function summary(transaction) {
  return figures({
    State: state(transaction),
    "Open for": duration(transaction.openForMs),
    Timeout: duration(transaction.timeoutMs),
    Partitions: count(transaction.partitionCount),
    "Producer id": transaction.producerId,
    "Producer epoch": transaction.producerEpoch,
  });
}

/** @param {Transaction} transaction */
function partitions({ partitions: rows, partitionCount, startedAt }) {
  const content = table(rows, {
    label: "Partitions",
    key: (row) => `${row.topic}/${row.partition}`,
    empty: empty("No partitions", "Partitions are listed from the transaction's first write until it ends."),
    columns: [
      { title: "Topic", kind: "name", cell: (row) => topicLink(row.topic) },
      { title: "Partition", kind: "number", cell: (row) => row.partition },
      { title: "Effect", cell: (row) => (row.holdsBack ? badge("warn", "blocks consumers") : muted("not the oldest open transaction")) },
      {
        title: "First record",
        kind: "number",
        cell: ({ topic, partition, firstOffset }) =>
          firstOffset === null ? UNKNOWN : recordsLink(count(firstOffset), topic, partition, firstOffset),
      },
      { title: "Last stable", kind: "number", cell: (row) => count(row.lastStableOffset) },
      { title: "High watermark", kind: "number", cell: (row) => count(row.highWatermark) },
    ],
  });
  const shown = rows.length < partitionCount && `The first ${count(rows.length)} of ${count(partitionCount)}. `;
  return card("Partitions", content, muted(shown, startedAt !== null && `Open since ${dateTime(startedAt)}`));
}

/**
 * @param {string} title
 * @param {Transaction["offsets"]} rows
 * @param {string} nothing
 */
function groupOffsets(title, rows, nothing) {
  const content = table(rows, {
    label: title,
    key: (row) => `${row.topic}/${row.partition}/${row.group}`,
    empty: empty(nothing),
    columns: [
      { title: "Group", kind: "name", cell: (row) => groupLink(row.group) },
      { title: "Topic", kind: "name", cell: (row) => topicLink(row.topic) },
      { title: "Partition", kind: "number", cell: (row) => row.partition },
      { title: "Offset", kind: "number", cell: (row) => count(row.offset) },
    ],
  });
  return card(title, content);
}

/** @param {Transaction} shown If its id has begun another transaction by now, the console refuses. */
function abort({ id, producerEpoch, startedAt }) {
  formDialog({
    title: `Abort ${id}?`,
    verb: "Abort",
    destroys: true,
    content: h(
      "p",
      {},
      `This discards the records and offsets of the transaction started at ${dateTime(startedAt)}, and fences its producer.`,
    ),
    submit: async () => {
      const { aborted } = await post("/api/transaction/abort", { id, confirm: id, producerEpoch, startedAt });
      return aborted ? "The transaction was aborted." : "The transaction had already ended.";
    },
  });
}
