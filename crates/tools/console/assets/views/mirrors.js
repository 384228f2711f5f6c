// The mirrors of other clusters, and one mirror with its topics, partitions, problems and evidence.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, count, dateTime, duration, plural, sentence, UNKNOWN } from "../lib/format.js";
import { address, numberParameter } from "../lib/location.js";
import { bullets } from "../ui/explanation.js";
import { topicLink } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, empty, facts, figures, heading, mono, muted, notice, padded } from "../ui/parts.js";
import { pagedTable, paging } from "../ui/table.js";

/** @import { Mirror, MirrorCopied, MirrorEvidence, MirrorRow } from "../api.js" */

/** @type {Record<MirrorRow["state"], import("../ui/parts.js").Tone>} */
const TONES = { ok: "good", paused: "warn", failing: "warn", stopped: "bad", alarm: "bad" };

/** @param {AbortSignal} view */
export function mirrorsView(view) {
  return [
    heading("Mirrors"),
    live(view, 2000, async (signal) => {
      const content = pagedTable(await get("/api/mirrors", paging(), signal), {
        label: "Mirrors",
        key: (row) => row.id,
        opens: true,
        empty: empty("No mirrors", ["To copy topics from a running Kafka cluster, use ", mono("semel mirror create"), "."]),
        columns: [
          { title: "Mirror", kind: "name", cell: ({ id }) => h("a", { href: address("/mirror", { id }) }, id) },
          { title: "Phase", cell: (row) => badge("info", row.phase) },
          { title: "State", cell: (row) => badge(TONES[row.state], row.state) },
          { title: "Source", kind: "name", cell: (row) => row.source.join(", ") },
          { title: "Topics", kind: "number", cell: (row) => count(row.topics) },
          { title: "Lag", kind: "number", cell: (row) => count(row.lag) },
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
export function mirrorView(view, id) {
  return [
    heading(id || "Mirror", { parent: ["Mirrors", "/mirrors"] }),
    live(view, 2000, async (signal) => {
      const pages = { ...paging(), partitions: numberParameter("partitions"), evidence: numberParameter("evidence") };
      const mirror = await get("/api/mirror", { id, ...pages }, signal);
      return [problems(mirror), summary(mirror), topics(mirror), mirror.evidence && evidence(mirror.evidence), partitions(mirror)];
    }),
  ];
}

/** @param {Mirror} mirror */
function problems({ id, phase, alarm, problems: errors, topicPage }) {
  const stopped = topicPage.rows.filter((row) => row.stopped).map((row) => `${row.name}: ${row.stopped}`);
  const recopy = phase === "copying" && " To copy a topic again from its start, delete it in this cluster.";
  const remedy = h("p", {}, "To compare them again, run ", mono(`semel mirror resume ${id}`), ".", recopy);
  const finish = h("p", {}, "To finish it, run ", mono(`semel mirror cutover ${id} --force`), ".");
  return [
    alarm && notice("bad", "The source was written to after the cutover.", h("p", {}, sentence(alarm))),
    stopped.length > 0 && notice("bad", "These topics are no longer copied.", bullets(stopped), remedy),
    phase === "forcing" && notice("warn", "A forced cutover has not finished.", finish),
    errors.length > 0 && notice("warn", "The mirror has errors, and retries automatically.", bullets(errors)),
  ];
}

/** @param {Mirror} mirror */
function summary(mirror) {
  const settings = facts({
    Brokers: mirror.source.join(", "),
    "Cluster id": mono(mirror.sourceClusterId),
    Credentials: mirror.credentials ?? false,
    Topics: mono(mirror.topicPattern),
    Groups: mirror.groupPattern === null ? "all" : mono(mirror.groupPattern),
    ACLs: !mirror.copiesAcls && "not copied",
    "Schema registry": mirror.schemaRegistry ?? false,
    Throttle: mirror.bytesPerSecond > 0 && `${bytes(mirror.bytesPerSecond)}/s per broker`,
    "In sync": copied(mirror.copied),
  });
  const state = figures({
    Phase: badge("info", mirror.phase),
    State: badge(TONES[mirror.state], mirror.state),
    "In this cluster": badge("plain", mirror.writable ? "writable" : "read-only"),
    Topics: count(mirror.topics),
    "Lag in offsets": count(mirror.lag),
  });
  return [state, card("Source", padded(settings), h("a", { href: address("/mirror/plan", { id: mirror.id }) }, "What has moved"))];
}

/** @param {Mirror} mirror */
function topics({ topicPage }) {
  const content = pagedTable(topicPage, {
    label: "Topics",
    key: (row) => row.name,
    empty: empty("No topic is mirrored"),
    columns: [
      { title: "Topic", kind: "name", cell: (row) => topicLink(row.name) },
      topicPage.rows.some((row) => row.stopped) && { title: "State", cell: (row) => row.stopped && badge("bad", "stopped") },
      { title: "Partitions", kind: "number", cell: (row) => count(row.partitions) },
      { title: "Lag", kind: "number", cell: (row) => count(row.lag) },
      { title: "Not yet compared", kind: "number", cell: (row) => count(row.uncompared) },
    ],
  });
  return card("Topics", content);
}

/** @param {Mirror} mirror */
function partitions({ partitionPage }) {
  /** @type {import("../ui/table.js").Table<Mirror["partitionPage"]["rows"][number]>} */
  const layout = {
    label: "Partitions",
    key: (row) => `${row.topic}/${row.partition}`,
    empty: empty("No partitions"),
    columns: [
      { title: "Partition", kind: "name", cell: (row) => `${row.topic}-${row.partition}` },
      { title: "Source end", kind: "number", cell: (row) => count(row.sourceEnd) },
      { title: "End here", kind: "number", cell: (row) => count(row.end) },
      { title: "Compared up to", kind: "number", cell: (row) => count(row.comparedTo) },
      { title: "Skipped", kind: "number", cell: (row) => count(row.skipped) },
      partitionPage.rows.some((row) => row.error) && { title: "Error", kind: "name", cell: (row) => row.error },
    ],
  };
  return card("Partitions", pagedTable(partitionPage, layout, "partitions"));
}

/** @param {MirrorEvidence} found */
function evidence(found) {
  /** @type {import("../ui/table.js").Table<MirrorEvidence["topicPage"]["rows"][number]>} */
  const layout = {
    label: "Evidence",
    key: (row) => row.name,
    empty: empty("No topics"),
    columns: [
      { title: "Topic", kind: "name", cell: (row) => row.name },
      { title: "Comparison", cell: (row) => (row.compacted ? "last value of each key" : "committed records") },
      { title: "Partitions", kind: "number", cell: (row) => count(row.partitions) },
      { title: "Source end", kind: "number", cell: (row) => count(row.sourceEnd) },
      { title: "End here", kind: "number", cell: (row) => count(row.end) },
      { title: "Offsets compared", kind: "number", cell: (row) => count(row.compared) },
    ],
  };
  const proof = found.forced
    ? notice("warn", "The cutover was forced, so records may be missing. The source's end offsets are the last ones seen.")
    : h("p", {}, `No offset moved for ${duration(found.quietMs)}, and no transaction was open. In sync: ${copied(found.copied)}.`);
  const warnings = found.warnings.length > 0 && notice("warn", "Warnings", bullets(found.warnings));
  return card(
    `Evidence of the ${found.rollback ? "rollback" : "cutover"}`,
    [padded(proof, warnings, muted("Offsets are sums over the partitions.")), pagedTable(found.topicPage, layout, "evidence")],
    muted(dateTime(found.time)),
  );
}

/** @param {MirrorCopied | null} counts */
function copied(counts) {
  if (counts === null) return UNKNOWN;
  return [plural(counts.groups, "group"), plural(counts.acls, "ACL"), plural(counts.schemas, "schema version")].join(", ");
}
