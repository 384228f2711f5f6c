// The findings of `semel explain`, at the top of a topic, group, queue or transaction, and the problems that the health check reports.

import { ApiError, get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, sentence } from "../lib/format.js";
import { live } from "./live.js";
import { command, mono, muted, notice } from "./parts.js";

/** @import { Finding, Health } from "../api.js" */
/** @import { Tone } from "./parts.js" */

const INTERVAL_MS = 5000;
/** A longer list starts collapsed. */
const AFFECTED_OPEN_MAX = 5;

/** @type {Record<string, Tone>} */
const TONES = { critical: "bad", warning: "warn" };

/**
 * @param {AbortSignal} view
 * @param {"group" | "queue" | "topic" | "txn"} kind
 * @param {string} name
 */
export function explanation(view, kind, name) {
  return live(view, INTERVAL_MS, async (signal) => {
    try {
      const { summary, findings, gaps } = await get("/api/explain", { kind, name }, signal);
      if (findings.length + gaps.length === 0) return notice("good", sentence(summary));
      const incomplete = "Some checks could not be completed, so there may be problems that are not shown here.";
      return [findings.map((found) => finding(found, kind)), gaps.length > 0 && notice("warn", incomplete, bullets(gaps))];
    } catch (error) {
      // The rest of the view says that it is missing or forbidden.
      if (error instanceof ApiError && [400, 403, 404].includes(error.status)) return null;
      throw error;
    }
  });
}

/** @param {Health["causes"][number]} cause */
export function healthProblem({ severity, subject, message, remedy, affected, affectedCount }) {
  const more = affectedCount > affected.length ? ` and ${count(affectedCount - affected.length)} more` : "";
  return notice(
    severity === "critical" ? "bad" : "warn",
    [severity === "critical" ? "Critical: " : "Warning: ", sentence(message)],
    subject && !message.includes(subject) && mono(subject),
    remedy && h("p", {}, sentence(remedy)),
    affected.length > 0 &&
      h(
        "details",
        { open: affected.length <= AFFECTED_OPEN_MAX },
        h("summary", {}, `${count(affectedCount)} affected`),
        muted(affected.join(", "), more),
      ),
  );
}

/**
 * @param {Finding} found
 * @param {string} kind
 */
function finding({ cause, severity, message, evidence, remedy, commands }, kind) {
  const link = commands.some((line) => line.startsWith("semel mirror "))
    ? [" ", h("a", { href: "/mirrors" }, "See the mirrors.")]
    : cause === "open_transaction" && kind !== "txn" && [" ", h("a", { href: "/transactions" }, "See the open transactions.")];
  return notice(
    TONES[severity] ?? "info",
    sentence(message),
    bullets(evidence),
    remedy && h("p", {}, sentence(remedy), link),
    commands.map(command),
  );
}

/** @param {string[]} lines */
export function bullets(lines) {
  return (
    lines.length > 0 &&
    h(
      "ul",
      { class: "bullets muted" },
      lines.map((line) => h("li", {}, line)),
    )
  );
}
