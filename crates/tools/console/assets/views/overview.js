// The cluster at a glance: health, traffic, nodes, and the coordinators' shards.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, compact, count, duration, plural, UNKNOWN } from "../lib/format.js";
import { lineChart } from "../ui/chart.js";
import { healthProblem } from "../ui/explanation.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, figures, heading, mono, muted, notice, padded } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { brokerTable } from "./brokers.js";

/** @import { Cluster, Health, ShardMap, TrafficPoint } from "../api.js" */

const SERIES_COLOURS = 6;

/** @param {AbortSignal} view */
export function overviewView(view) {
  return [
    heading("Overview"),
    live(view, 5000, async (signal) => health(await get("/api/health", {}, signal))),
    live(view, 1000, async (signal) => traffic((await get("/api/traffic", {}, signal)).points)),
    live(view, 3000, async (signal) => nodes(await get("/api/cluster", {}, signal))),
    live(view, 1000, async (signal) => {
      const { transaction, group } = await get("/api/shards", {}, signal);
      return h("div", { class: "columns" }, shards("Transaction coordinators", transaction), shards("Group coordinators", group));
    }),
  ];
}

/** @param {Health} report */
function health({ causes }) {
  if (causes.length === 0) return notice("good", "The cluster is healthy.");
  return causes.map(healthProblem);
}

/** @param {TrafficPoint[]} points */
function traffic(points) {
  const times = points.map((point) => point.time);
  /**
   * @param {string} title
   * @param {(value: number) => string} format
   * @param {Record<string, keyof TrafficPoint>} fields
   */
  const chart = (title, format, fields) => {
    const series = Object.entries(fields).map(([label, field]) => ({ label, values: points.map((point) => point[field]) }));
    return card(title, padded(lineChart(title, times, series, format)));
  };
  return h(
    "div",
    { class: "charts" },
    chart("Records", (value) => `${compact(value)}/s`, { Written: "recordsIn" }),
    chart("Throughput", (value) => `${bytes(value)}/s`, { Written: "bytesIn", Read: "bytesOut" }),
    chart("Produce latency", duration, { Median: "produceP50Ms", "99th percentile": "produceP99Ms" }),
  );
}

/** @param {Cluster} cluster */
function nodes(cluster) {
  const serving = cluster.brokers.filter((broker) => broker.state === "serving").length;
  const internal = padded(muted("Leader and replica counts include internal topics. The totals above do not."));
  return [
    figures({
      "Brokers serving": `${serving} of ${cluster.brokers.length}`,
      Controllers: count(cluster.controllers.length),
      Topics: count(cluster.topics),
      Partitions: count(cluster.partitions),
      "Cluster id": mono(cluster.id),
    }),
    h("div", { class: "columns" }, card("Brokers", [brokerTable(cluster), internal]), card("Controllers", controllers(cluster))),
  ];
}

/** @param {Cluster} cluster */
function controllers(cluster) {
  return table(cluster.controllers, {
    label: "Controllers",
    key: (controller) => controller.id,
    empty: empty("No controller information", "The controllers are not responding, or you do not have DESCRIBE permission on the cluster."),
    columns: [
      { title: "Id", cell: (controller) => controller.id },
      { title: "Role", cell: ({ role }) => badge(role === "leader" ? "info" : "plain", role) },
      { title: "Address", cell: (controller) => mono(controller.address) },
      { title: "Version", cell: (controller) => controller.release ?? UNKNOWN },
      { title: "Log index", kind: "number", cell: (controller) => count(controller.matchIndex) },
    ],
  });
}

/**
 * Each coordinator with its shards. One that moves is also drawn, dashed, where it goes.
 * @param {string} title
 * @param {ShardMap} map
 */
function shards(title, map) {
  if (map.shards.length === 0) return card(title, empty("No coordinator of this kind has started"));
  const owners = [...new Set([...map.coordinators, ...map.shards.map((shard) => shard.owner)])];
  const rows = owners.map((owner, index) => {
    const held = map.shards.filter((shard) => shard.owner === owner);
    const arriving = map.shards.filter((shard) => owner !== null && shard.successor === owner && shard.owner !== owner);
    return h(
      "div",
      { class: `block ${owner === null ? "vacant" : `series-${index % SERIES_COLOURS}`}`, "data-key": owner ?? "" },
      chips(
        owner === null ? badge("bad", "no owner") : mono(owner),
        muted(plural(held.length, "shard"), arriving.length > 0 && `, ${arriving.length} moving here`),
      ),
      h(
        "div",
        { class: "shards" },
        held.map(({ shard }) => h("span", { class: "shard", "data-key": shard }, shard)),
        arriving.map(({ shard }) => h("span", { class: "shard moving", "data-key": `arriving ${shard}` }, shard)),
      ),
    );
  });
  return card(title, padded(rows));
}
