// One topic: its partitions drawn to scale, and the groups that read it.

import { ApiError, get, post, session } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";
import { bytes, count, UNKNOWN } from "../lib/format.js";
import { navigate } from "../lib/location.js";
import { legend, offsetBar } from "../ui/chart.js";
import { action, formDialog } from "../ui/dialog.js";
import { explanation } from "../ui/explanation.js";
import { input } from "../ui/form.js";
import { brokerLink, recordsLink, topicPath } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, figures, heading, notice, tabs } from "../ui/parts.js";
import { pagedTable, paging } from "../ui/table.js";
import { groupTable } from "./groups.js";
import { topicState } from "./topics.js";

/** @import { Partition, Topic } from "../api.js" */

/**
 * @param {AbortSignal} view
 * @param {string} name
 */
export function topicView(view, name) {
  const buttons = [action("Add partitions", () => addPartitions(name)), action("Delete topic", () => remove(name), { kind: "danger" })];
  const actions = h("div", {}, h("div", { class: "row" }, buttons));
  return [
    topicHeading(name, actions),
    explanation(view, "topic", name),
    live(view, 2000, async (signal) => {
      try {
        const topic = await get("/api/topic", { name, ...paging() }, signal);
        actions.hidden = false;
        return [summary(topic), partitions(topic)];
      } catch (error) {
        if (error instanceof ApiError && error.status === 404) actions.hidden = true;
        throw error;
      }
    }),
    live(view, 5000, async (signal) => {
      try {
        const page = await get("/api/topic/groups", { name, ...paging("groups") }, signal);
        return card("Groups", pagedTable(page, groupTable(empty("No group has offsets in this topic"), false), "groups"));
      } catch (error) {
        // The part above says that the topic is missing or forbidden.
        if (error instanceof ApiError && [403, 404].includes(error.status)) return null;
        throw error;
      }
    }),
  ];
}

/**
 * @param {string} name
 * @param {import("../lib/dom.js").Child} [actions]
 */
export function topicHeading(name, actions) {
  const path = topicPath(name);
  /** @type {[string, string][]} */
  const schemas = session.registry ? [["Schema", `${path}/schema`]] : [];
  return [
    heading(name, { parent: ["Topics", "/topics"], actions }),
    tabs("Topic", [["Partitions", path], ["Records", `${path}/records`], ...schemas, ["Settings", `${path}/settings`]]),
  ];
}

/** @param {Topic} topic */
function summary(topic) {
  return figures({
    State: topicState(topic),
    Partitions: count(topic.partitions),
    "Replication factor": count(topic.replicationFactor),
    Offsets: count(topic.offsets),
    [topic.tieredBytes == null ? "Size" : "Local size"]: bytes(topic.sizeBytes),
    "Tiered size": topic.tieredBytes != null && bytes(topic.tieredBytes),
    "Duplicates dropped": topic.duplicatesDropped != null && count(topic.duplicatesDropped),
  });
}

/** @param {Topic} topic */
function partitions({ name, partitionPage }) {
  const { rows } = partitionPage;
  const longest = Math.max(...rows.map(logLength));
  const isTiered = rows.some((row) => row.tiered);
  const content = pagedTable(partitionPage, {
    label: "Partitions",
    key: (row) => row.partition,
    opens: true,
    empty: empty("No partitions"),
    columns: [
      { title: "Partition", kind: "nowrap", cell: (row) => recordsLink(`Partition ${row.partition}`, name, row.partition) },
      { title: "Replicas", cell: replicas },
      { title: "Log", kind: "wide", cell: (row) => drawing(row, longest) },
      { title: "Log start", kind: "number", cell: (row) => count(row.logStartOffset) },
      isTiered && { title: "Local start", kind: "number", cell: (row) => count(row.tiered?.localStartOffset) },
      isTiered && { title: "Tiered end", kind: "number", cell: ({ tiered }) => count(tiered?.sizeBytes ? tiered.endOffset : null) },
      { title: "Last stable", kind: "number", cell: (row) => count(row.lastStableOffset) },
      { title: "High watermark", kind: "number", cell: (row) => count(row.highWatermark) },
      { title: isTiered ? "Local" : "Size", kind: "number", cell: (row) => bytes(row.sizeBytes) },
      isTiered && { title: "Tiered", kind: "number", cell: (row) => bytes(row.tiered?.sizeBytes) },
      rows.some((row) => row.duplicatesDropped != null) && {
        title: "Duplicates dropped",
        kind: "number",
        cell: (row) => count(row.duplicatesDropped),
      },
    ],
  });
  /** @type {[string, string][]} */
  const remote = isTiered ? [["remote", "Only in the object store"]] : [];
  const key = legend([
    ...remote,
    ["stable", "Stable"],
    ["pending", "Blocked by an open transaction"],
    ["quiet", "Replica in sync"],
    ["vacant", "Replica out of sync"],
  ]);
  return card("Partitions", content, key);
}

/** @param {Partition} row */
function logLength({ logStartOffset, highWatermark, replicas }) {
  if (logStartOffset === null) return 0;
  return Math.max(highWatermark ?? 0, ...replicas.map((replica) => replica.logEndOffset ?? 0)) - logStartOffset;
}

/** @param {Partition} row */
function replicas(row) {
  const each = row.replicas.map(({ broker, inSync, offline }) => {
    if (broker === row.leader) return badge("info", `${broker} leader`, `Leader epoch ${row.leaderEpoch}`);
    if (offline) return badge("bad", `${broker} offline`);
    return inSync ? badge("plain", String(broker), "In sync") : badge("warn", `${broker} out of sync`);
  });
  return chips(
    row.leader === null && badge("bad", "no leader"),
    row.replicas.map(({ broker }, index) => brokerLink(broker, each[index])),
  );
}

/**
 * The log from its start, and a thin line for each replica below it. All rows of a page have one scale.
 * @param {Partition} row
 * @param {number} longest
 */
function drawing(row, longest) {
  const { logStartOffset: start, lastStableOffset: stable, highWatermark: end } = row;
  if (start === null || stable === null || end === null) return UNKNOWN;
  const local = Math.min(Math.max(row.tiered?.localStartOffset ?? start, start), stable);
  const remote = local > start ? ` (${count(local - start)} only in the object store)` : "";
  const ends = row.replicas.map((replica) => `broker ${replica.broker} ends at ${count(replica.logEndOffset)}`);
  return offsetBar(
    `${count(stable - start)} stable offsets${remote}, ${count(end - stable)} blocked by an open transaction; ${ends.join(", ")}`,
    start,
    longest,
    [
      ...(local > start ? [{ from: start, to: local, kind: "remote", y: 0, height: 10 }] : []),
      { from: local, to: stable, kind: "stable", y: 0, height: 10 },
      { from: stable, to: end, kind: "pending", y: 0, height: 10 },
      ...row.replicas.map((replica, index) => ({
        from: replica.broker === row.leader ? local : (replica.logStartOffset ?? start),
        to: replica.logEndOffset ?? start,
        kind: replica.inSync ? "quiet" : "vacant",
        y: 12 + 4 * index,
        height: 2,
      })),
    ],
  );
}

/** @param {string} name */
function addPartitions(name) {
  formDialog({
    title: `Add partitions to ${name}`,
    verb: "Add partitions",
    content: [
      h("p", {}, "Adding partitions changes which partition a key maps to. Partitions cannot be removed later."),
      input("Total partitions", "count", { type: "number", min: 2, required: true }),
    ],
    submit: async (form) => {
      await post("/api/topic/partitions", { name, count: Number(form.count) });
      return `The topic ${name} has ${count(Number(form.count))} partitions now.`;
    },
  });
}

/**
 * What deleting the topic does to queues; empty if none is known to read it.
 * @param {string} name
 */
async function queueLosses(name) {
  const prefix = "__queue.";
  if (name.startsWith(prefix)) return `This deletes the queue ${name.slice(prefix.length)} with its unfinished jobs.`;
  const unknown = "If a queue reads this topic, its unread jobs will be lost.";
  try {
    const page = await get("/api/queues", { limit: 500 });
    const readers = page?.rows.filter((queue) => queue.topics.includes(name)) ?? [];
    if (readers.length === 0) return page && page.total > page.rows.length ? unknown : "";
    return readers.map((queue) => `The queue ${queue.name} reads this topic, and its unread jobs will be lost.`).join(" ");
  } catch {
    return unknown;
  }
}

/** @param {string} name */
function remove(name) {
  const queues = h("div", { role: "status" });
  void queueLosses(name).then((text) => replace(queues, text && notice("warn", text)));
  formDialog({
    title: `Delete ${name}?`,
    verb: "Delete",
    destroys: true,
    content: [
      h("p", {}, "Clients lose access to the topic immediately. You can restore it only while it is listed on the Deleted tab."),
      queues,
      input("Type the topic's name to confirm", "confirm", { required: true }),
    ],
    submit: async ({ confirm = "" }) => {
      if (confirm !== name) throw new Error(`that is not the topic's name, ${name}`);
      await post("/api/topic/delete", { name, confirm });
      navigate("/topics");
      return `The topic ${name} was deleted.`;
    },
  });
}
