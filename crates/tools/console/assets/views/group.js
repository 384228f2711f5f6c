// One group: why it is stuck, its lag over time, its members, and its offsets with their reset.

import { get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { compact, count, duration, plural, sentence, UNKNOWN } from "../lib/format.js";
import { navigate } from "../lib/location.js";
import { legend, lineChart, offsetBar } from "../ui/chart.js";
import { action, formDialog } from "../ui/dialog.js";
import { explanation } from "../ui/explanation.js";
import { recordsLink, topicLink } from "../ui/links.js";
import { live } from "../ui/live.js";
import { card, empty, figures, heading, mono, muted, padded } from "../ui/parts.js";
import { pagedTable, paging, table } from "../ui/table.js";
import { groupState, lag } from "./groups.js";
import { resetOffsets } from "./reset.js";

/** @import { Group, GroupPartition } from "../api.js" */

/**
 * @param {AbortSignal} view
 * @param {string} id
 */
export function groupView(view, id) {
  /** @type {string[]} */
  let topics = [];
  const resetting = action("Reset offsets", () => resetOffsets(id, topics));
  const actions = [resetting, action("Delete group", () => remove(id), { kind: "danger" })];
  return [
    heading(id || "Group", { parent: ["Groups", "/groups"], actions }),
    explanation(view, "group", id),
    live(view, 2000, async (signal) => {
      const group = await get("/api/group", { id, ...paging() }, signal);
      if (resetting) resetting.hidden = group.type === "share";
      topics = [...new Set([...group.topics, ...group.partitionPage.rows.map((row) => row.topic)])];
      return [
        figures({
          State: groupState(group),
          Type: group.type,
          Members: count(group.members),
          "Readable lag": lag(group),
          "Blocked offsets": count(group.blocked),
        }),
        h("div", { class: "columns" }, lagChart(group), rebalance(group)),
        partitions(group),
        members(group),
      ];
    }),
  ];
}

/** @param {Group} group */
function lagChart({ lagHistory }) {
  const series = [{ label: "Readable records", values: lagHistory.map((point) => point.lag) }];
  return card(
    "Lag",
    padded(
      lineChart(
        "Lag",
        lagHistory.map((point) => point.time),
        series,
        compact,
      ),
    ),
  );
}

/** @param {Group} group */
function rebalance({ lastRebalance, rebalances, type, epoch, assignor }) {
  const history = table(rebalances, {
    label: "Rebalances",
    key: (row) => rebalances.indexOf(row),
    empty: lastRebalance
      ? empty("The last rebalance", sentence(lastRebalance))
      : empty("No rebalances recorded", "The history starts when the current coordinator took over the group."),
    columns: [
      { title: "When", kind: "nowrap", cell: (row) => `${duration(row.ageMs)} ago` },
      {
        title: "Reason",
        kind: "name",
        cell: ({ reason, member }) => [sentence(reason), member && !reason.includes(member) && muted(" ", mono(member))],
      },
    ],
  });
  return card(
    "Rebalances",
    history,
    muted(`${type === "classic" ? "Generation" : "Group epoch"} ${epoch}`, assignor && `, assignor ${assignor}`),
  );
}

/** @param {Group} group */
function partitions({ partitionPage, memberList, type }) {
  const clients = new Map(memberList.map((member) => [member.id, member.clientId]));
  const longest = Math.max(...partitionPage.rows.map((row) => (row.highWatermark ?? 0) - (row.logStartOffset ?? 0)));
  const content = pagedTable(partitionPage, {
    label: "Offsets",
    key: (row) => `${row.topic}/${row.partition}`,
    empty: empty("No offsets", "The group has no committed offsets and no assigned partitions."),
    columns: [
      { title: "Topic", kind: "name", cell: (row) => topicLink(row.topic) },
      { title: "Partition", kind: "number", cell: (row) => row.partition },
      {
        title: "Client",
        kind: "name",
        cell: ({ member }) => (member === null ? muted("none") : h("span", { title: member }, clients.get(member) || member)),
      },
      { title: "Progress", kind: "wide", cell: (row) => progress(row, longest) },
      {
        title: type === "share" ? "Start offset" : "Committed",
        kind: "number",
        cell: ({ topic, partition, offset }) => (offset === null ? UNKNOWN : recordsLink(count(offset), topic, partition, offset)),
      },
      { title: "Last stable", kind: "number", cell: (row) => count(row.lastStableOffset) },
      { title: "High watermark", kind: "number", cell: (row) => count(row.highWatermark) },
      { title: "Lag", kind: "number", cell: lag },
    ],
  });
  const key = legend([
    ["quiet", "Consumed"],
    ["stable", "Not yet consumed"],
    ["pending", "Blocked by an open transaction"],
  ]);
  return card("Offsets", content, key);
}

/**
 * @param {GroupPartition} row
 * @param {number} longest
 */
function progress({ logStartOffset: start, lastStableOffset: stable, highWatermark: end, offset, lag: readable }, longest) {
  if (start === null || stable === null || end === null) return UNKNOWN;
  const done = Math.min(Math.max(offset ?? start, start), end);
  return offsetBar(`${count(done - start)} of ${plural(end - start, "offset")} consumed`, start, longest, [
    { from: start, to: done, kind: "quiet", y: 0, height: 10 },
    // Without lag, what is left are markers and aborted records.
    { from: done, to: stable, kind: readable === 0 ? "quiet" : "stable", y: 0, height: 10 },
    { from: Math.max(stable, done), to: end, kind: "pending", y: 0, height: 10 },
  ]);
}

/** @param {Group} group */
function members({ memberList, members: total }) {
  const content = table(memberList, {
    label: "Members",
    key: (member) => member.id,
    empty: empty("No members", "No consumer of this group is running."),
    columns: [
      { title: "Client", kind: "name", cell: (member) => member.clientId },
      { title: "Member id", kind: "name", cell: (member) => mono(member.id) },
      memberList.some((member) => member.instanceId) && {
        title: "Instance id",
        kind: "name",
        cell: (member) => member.instanceId ?? UNKNOWN,
      },
      { title: "Host", cell: (member) => mono(member.host) },
      {
        title: "Partitions",
        kind: "name",
        cell: ({ assigned }) =>
          assigned.length === 0
            ? muted("none")
            : assigned.map((part) => h("div", {}, topicLink(part.topic), ` ${ranges(part.partitions)}`)),
      },
      { title: "Member epoch", kind: "number", cell: (member) => member.epoch },
    ],
  });
  return card("Members", content, (total ?? 0) > memberList.length && muted(`The first ${count(memberList.length)} of ${count(total)}`));
}

/**
 * Partitions as `0–3, 7`.
 * @param {number[]} numbers
 */
function ranges(numbers) {
  const all = new Set(numbers);
  const sorted = [...all].sort((a, b) => a - b);
  const ends = sorted.filter((number) => !all.has(number + 1));
  const starts = sorted.filter((number) => !all.has(number - 1));
  return starts.map((start, index) => (start === ends[index] ? start : `${start}–${ends[index]}`)).join(", ");
}

/** @param {string} id */
function remove(id) {
  formDialog({
    title: `Delete ${id}?`,
    verb: "Delete",
    destroys: true,
    content: h("p", {}, "The group's offsets are permanently deleted. Its consumers will then start according to auto.offset.reset."),
    submit: async () => {
      await post("/api/group/delete", { id, confirm: id });
      navigate("/groups");
      return `The group ${id} was deleted.`;
    },
  });
}
