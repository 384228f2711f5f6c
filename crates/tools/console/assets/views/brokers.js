// The list of brokers, and one broker with its disks, replicas and settings.

import { ApiError, get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, count, sentence, UNKNOWN } from "../lib/format.js";
import { choiceParameter, parameter } from "../lib/location.js";
import { legend, offsetBar } from "../ui/chart.js";
import { healthProblem } from "../ui/explanation.js";
import { checkbox, filters } from "../ui/form.js";
import { brokerLink, topicLink } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, empty, figures, heading, mono, muted, tabs } from "../ui/parts.js";
import { listing, pagedTable, table } from "../ui/table.js";
import { autoReassignCard } from "./auto-reassign.js";
import { settingsTable } from "./settings.js";

/** @import { BrokerReplica, Cluster, LogDirectory } from "../api.js" */

const TONES = /** @type {const} */ ({ serving: "good", stopping: "warn", fenced: "bad" });

/** @param {AbortSignal} view */
export function brokersView(view) {
  return [
    heading("Brokers"),
    live(view, 3000, async (signal) => {
      const brokers = card(null, brokerTable(await get("/api/cluster", {}, signal)));
      const reassigning = await get("/api/auto-reassign", {}, signal).catch(ignoreDenial);
      return [brokers, reassigning && autoReassignCard(reassigning)];
    }),
  ];
}

/** @param {Cluster} cluster */
export function brokerTable({ brokers }) {
  return table(brokers, {
    label: "Brokers",
    key: (broker) => broker.id,
    opens: true,
    empty: empty("No broker is registered"),
    columns: [
      { title: "Broker", kind: "nowrap", cell: (broker) => brokerLink(broker.id) },
      { title: "State", cell: (broker) => badge(TONES[broker.state], broker.state) },
      { title: "Kafka address", cell: (broker) => mono(broker.kafkaAddress) },
      brokers.some((broker) => broker.rack) && { title: "Rack", cell: (broker) => broker.rack ?? UNKNOWN },
      { title: "Version", cell: (broker) => broker.release ?? UNKNOWN },
      { title: "Leaders", kind: "number", cell: (broker) => count(broker.leaders) },
      { title: "Replicas", kind: "number", cell: (broker) => count(broker.replicas) },
    ],
  });
}

/**
 * The parts load separately: the cluster can still describe a broker that does not respond.
 * @param {AbortSignal} view
 * @param {string} id
 */
export function brokerView(view, id) {
  return [
    brokerHeading(id),
    live(view, 5000, (signal) => problems(id, signal).catch(ignoreDenial)),
    live(view, 3000, async (signal) => {
      const broker = (await get("/api/cluster", {}, signal).catch(ignoreDenial))?.brokers.find((one) => one.id === Number(id));
      return broker && summary(broker);
    }),
    live(view, 5000, async (signal) => disks((await get("/api/broker/disks", { id, limit: 1 }, signal)).directories)),
  ];
}

/**
 * @param {AbortSignal} view
 * @param {string} id
 */
export function brokerReplicasView(view, id) {
  return [
    brokerHeading(id),
    filters(),
    live(view, 5000, async (signal) => {
      const sort = choiceParameter("sort", ["name", "size"]);
      const { directories, replicas } = await get("/api/broker/disks", { id, ...listing(), sort }, signal);
      const content = pagedTable(replicas, {
        label: "Replicas",
        key: (row) => `${row.topic}/${row.partition}/${row.directory}`,
        opens: true,
        empty: empty("No replicas", "Replicas of the topics that you have permission to describe are listed here."),
        columns: [
          { title: "Topic", kind: "name", sort: "name", cell: (row) => topicLink(row.topic) },
          { title: "Partition", kind: "number", cell: (row) => row.partition },
          { title: "Role", cell: role },
          directories.length > 1 && { title: "Log directory", kind: "name", cell: (row) => mono(row.directory) },
          { title: "Log start", kind: "number", cell: (row) => count(row.logStartOffset) },
          { title: "Log end", kind: "number", cell: (row) => count(row.logEndOffset) },
          { title: "Size on disk", kind: "number", sort: "size", cell: (row) => bytes(row.sizeBytes) },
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
export function brokerSettingsView(view, id) {
  return [
    brokerHeading(id),
    filters(checkbox("Hide defaults", "own", Boolean(parameter("own")))),
    live(view, 10_000, async (signal) => {
      const { settings } = await get("/api/broker/settings", { id }, signal);
      const shown = settings.filter((setting) => setting.source !== "default" || !parameter("own"));
      return settingsTable(shown, "broker", { title: "Dynamic", cell: ({ readOnly }) => muted(readOnly ? "no" : "yes") });
    }),
  ];
}

/** @param {string} id */
function brokerHeading(id) {
  return [
    heading(`Broker ${id}`, { parent: ["Brokers", "/brokers"] }),
    tabs("Broker", [
      ["Disks", `/brokers/${id}`],
      ["Replicas", `/brokers/${id}/replicas`],
      ["Settings", `/brokers/${id}/settings`],
    ]),
  ];
}

/**
 * What the health check reports about the broker and its log directories.
 * @param {string} id
 * @param {AbortSignal} signal
 */
async function problems(id, signal) {
  const { causes } = await get("/api/health", {}, signal);
  return causes.filter(({ subject }) => `${subject} `.startsWith(`broker ${Number(id)} `)).map(healthProblem);
}

/**
 * The table of disks requires the same permission, and reports the denial once for the page.
 * @param {unknown} error
 */
function ignoreDenial(error) {
  if (error instanceof ApiError && error.status === 403) return null;
  throw error;
}

/** @param {Cluster["brokers"][number]} broker */
function summary(broker) {
  return figures({
    State: badge(TONES[broker.state], broker.state),
    Version: broker.release ?? UNKNOWN,
    Leaders: count(broker.leaders),
    Replicas: count(broker.replicas),
    "Kafka address": mono(broker.kafkaAddress),
    "gRPC address": mono(broker.grpcAddress),
    Rack: broker.rack ?? false,
  });
}

/** @param {LogDirectory[]} directories */
function disks(directories) {
  const content = table(directories, {
    label: "Disks",
    key: (row) => row.path,
    empty: empty("No log directories"),
    columns: [
      { title: "Log directory", kind: "name", cell: (row) => mono(row.path) },
      { title: "Disk usage", kind: "wide", cell: (row) => (row.error === null ? usage(row) : sentence(row.error)) },
      { title: "State", cell: (row) => (row.error === null ? badge("plain", "online") : badge("bad", "failed")) },
      { title: "Replicas", kind: "number", cell: (row) => count(row.replicas) },
      { title: "Log size", kind: "number", cell: (row) => bytes(row.sizeBytes) },
      { title: "Free", kind: "number", cell: (row) => bytes(row.freeBytes) },
      { title: "Capacity", kind: "number", cell: (row) => bytes(row.totalBytes) },
    ],
  });
  return card(
    "Disks",
    content,
    legend([
      ["stable", "Logs"],
      ["quiet", "Other files"],
      ["free", "Free"],
    ]),
  );
}

/** @param {LogDirectory} directory */
function usage({ sizeBytes, freeBytes, totalBytes }) {
  if (sizeBytes === null || freeBytes === null || totalBytes === null) return UNKNOWN;
  const used = totalBytes - freeBytes;
  const label = `${Math.round((100 * used) / totalBytes)}% used`;
  const spans = Object.entries({ free: totalBytes, quiet: used, stable: sizeBytes }).map(([kind, to]) => ({
    from: 0,
    to,
    kind,
    y: 0,
    height: 10,
  }));
  return h("div", { class: "usage" }, offsetBar(label, 0, totalBytes, spans), muted(label));
}

/** @param {BrokerReplica} replica */
function role({ leader, inSync, offline }) {
  if (offline) return badge("bad", "offline");
  if (leader) return badge("info", "leader");
  return inSync ? badge("plain", "follower") : badge("warn", "out of sync");
}
