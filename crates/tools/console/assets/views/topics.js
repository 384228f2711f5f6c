// The lists of topics and of deleted topics.

import { get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, count, dateTime, plural } from "../lib/format.js";
import { choiceParameter, navigate, parameter } from "../lib/location.js";
import { action, formDialog } from "../ui/dialog.js";
import { assignments, checkbox, filters, input, optionalNumber, pair, textarea } from "../ui/form.js";
import { topicLink, topicPath } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, heading, mono, muted, tabs } from "../ui/parts.js";
import { listing, pagedTable } from "../ui/table.js";

/** @import { DeletedTopic, TopicRow } from "../api.js" */

/** @param {AbortSignal} view */
export function topicsView(view) {
  return [
    topicsHeading(),
    filters(checkbox("Internal topics", "internal", Boolean(parameter("internal")))),
    live(view, 5000, async (signal) => {
      const sort = choiceParameter("sort", ["name", "partitions", "problems"]);
      const page = await get("/api/topics", { ...listing(), sort, internal: Boolean(parameter("internal")) }, signal);
      const hasTiered = page.rows.some((topic) => topic.tieredBytes != null);
      const topics = pagedTable(page, {
        label: "Topics",
        key: (topic) => topic.name,
        opens: true,
        empty: empty("No topics", "Topics that you have permission to describe are listed here."),
        columns: [
          { title: "Name", kind: "name", sort: "name", cell: (topic) => chips(topicLink(topic.name), topic.system && muted("internal")) },
          { title: "State", sort: "problems", cell: topicState },
          { title: "Partitions", kind: "number", sort: "partitions", cell: (topic) => count(topic.partitions) },
          { title: "Replicas", kind: "number", cell: (topic) => count(topic.replicationFactor) },
          { title: "Offsets", kind: "number", cell: (topic) => count(topic.offsets) },
          { title: hasTiered ? "Local size" : "Size", kind: "number", cell: (topic) => bytes(topic.sizeBytes) },
          hasTiered && { title: "Tiered size", kind: "number", cell: (topic) => bytes(topic.tieredBytes) },
        ],
      });
      return card(null, topics);
    }),
  ];
}

/** @param {AbortSignal} view */
export function deletedTopicsView(view) {
  return [
    topicsHeading(),
    filters(),
    live(view, 5000, async (signal) => {
      const topics = pagedTable(await get("/api/deleted-topics", listing(), signal), {
        label: "Deleted topics",
        key: (topic) => topic.id,
        empty: empty("No deleted topics", "A deleted topic is listed here for as long as it can be restored."),
        columns: [
          { title: "Name", kind: "name", cell: (topic) => topic.name },
          { title: "Id", cell: (topic) => mono(topic.id) },
          { title: "Partitions", kind: "number", cell: (topic) => count(topic.partitions) },
          { title: "Deleted", kind: "nowrap", cell: (topic) => dateTime(topic.deletedAt) },
          { title: "Restorable until", kind: "nowrap", cell: (topic) => dateTime(topic.restorableUntil) },
          {
            title: "Actions",
            kind: "actions",
            cell: (topic) => action("Restore", () => restore(topic), { kind: "small", subject: topic.name }),
          },
        ],
      });
      return card(null, topics);
    }),
  ];
}

/** @param {TopicRow} topic */
export function topicState({ offline, underReplicated, offsets }) {
  // Without controllers the metadata is frozen, and lists dead brokers as in sync.
  const otherwise =
    offsets === null ? badge("warn", "unknown", "Some partition leaders did not report their offsets.") : badge("plain", "in sync");
  return chips(
    offline > 0 && badge("bad", `${count(offline)} without a leader`),
    underReplicated > 0 && badge("warn", `${count(underReplicated)} under-replicated`),
    offline + underReplicated === 0 && otherwise,
  );
}

function topicsHeading() {
  return [
    heading("Topics", { actions: action("Create topic", create, { kind: "primary" }) }),
    tabs("Topics", [
      ["Current", "/topics"],
      ["Deleted", "/deleted-topics"],
    ]),
  ];
}

function create() {
  const optional = { type: "number", min: 1, placeholder: "The cluster's default" };
  formDialog({
    title: "Create a topic",
    verb: "Create",
    content: [
      input("Name", "name", { required: true, maxlength: 249 }, "Letters, digits, dots, hyphens and underscores."),
      pair(input("Partitions", "partitions", optional), input("Replication factor", "replicas", optional)),
      textarea("Settings", "settings", { placeholder: "cleanup.policy=compact" }, "One NAME=VALUE per line."),
    ],
    submit: async (form) => {
      const name = form.name?.trim() ?? "";
      await post("/api/topic/create", {
        name,
        partitions: optionalNumber(form.partitions),
        replicationFactor: optionalNumber(form.replicas),
        settings: Object.fromEntries(assignments(form.settings).map(([setting, value]) => [setting, value.trim()])),
      });
      navigate(topicPath(name));
      return `The topic ${name} was created.`;
    },
  });
}

/** @param {DeletedTopic} topic */
function restore({ id, name, partitions, deletedAt }) {
  formDialog({
    title: `Restore ${name}?`,
    verb: "Restore",
    content: h(
      "p",
      {},
      `The topic will be restored with its ${plural(partitions, "partition")} and the records that it had at ${dateTime(deletedAt)}.`,
    ),
    submit: async () => {
      await post("/api/topic/restore", { id });
      return `The topic ${name} was restored.`;
    },
  });
}
