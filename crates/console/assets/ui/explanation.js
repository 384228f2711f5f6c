// The findings of `semel explain`, at the top of a topic, group or transaction.

import { ApiError, get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { live } from "./live.js";
import { command, notice } from "./parts.js";

/** @import { Finding } from "../api.js" */
/** @import { Tone } from "./parts.js" */

const INTERVAL_MS = 5000;

/** @type {Record<string, Tone>} */
const TONES = { critical: "bad", warning: "warn" };

/**
 * @param {AbortSignal} view
 * @param {"group" | "topic" | "txn"} kind
 * @param {string} name
 */
export function explanation(view, kind, name) {
  return live(view, INTERVAL_MS, async (signal) => {
    try {
      const { summary, findings, gaps } = await get("/api/explain", { kind, name }, signal);
      return [
        findings.length === 0
          ? notice(gaps.length === 0 ? "good" : "plain", sentence(summary))
          : findings.map((found) => finding(found, kind)),
        gaps.length > 0 && h("details", {}, h("summary", {}, "Some evidence could not be had"), bullets(gaps)),
      ];
    } catch (error) {
      // The rest of the view says that it is missing or forbidden.
      if (error instanceof ApiError && [400, 403, 404].includes(error.status)) return null;
      throw error;
    }
  });
}

/**
 * @param {Finding} found
 * @param {string} kind
 */
function finding({ cause, severity, message, evidence, remedy, commands }, kind) {
  const link = cause === "open_transaction" && kind !== "txn" && [" ", h("a", { href: "/transactions" }, "See the open transactions.")];
  return notice(
    TONES[severity] ?? "info",
    sentence(message),
    bullets(evidence),
    remedy && h("p", {}, sentence(remedy), link),
    commands.map(command),
  );
}

/** @param {string[]} lines */
function bullets(lines) {
  return (
    lines.length > 0 &&
    h(
      "ul",
      { class: "bullets muted" },
      lines.map((line) => h("li", {}, line)),
    )
  );
}
