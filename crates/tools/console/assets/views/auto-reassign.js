// The card that shows how the cluster repairs and balances itself.

import { post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, sentence } from "../lib/format.js";
import { action, formDialog } from "../ui/dialog.js";
import { brokerLink, topicLink } from "../ui/links.js";
import { badge, card, chips, command, facts, padded } from "../ui/parts.js";
import { table } from "../ui/table.js";

/** @import { AutoReassign } from "../api.js" */

/** @type {Record<string, "good" | "info" | "warn">} */
const TONES = { idle: "good", moving: "info", waiting: "info", paused: "warn", blocked: "warn" };

/** @param {AutoReassign} described */
export function autoReassignCard({ state, reasons, balances, bytesPerSecond, drainedBrokers, moves }) {
  const summary = facts({
    State: badge(TONES[state] ?? "plain", state),
    Goals: balances ? "Repair, drain, rack, disk, balance" : "Repair, drain",
    Rate: `${bytes(bytesPerSecond)}/s from each broker`,
    "Drained brokers": drainedBrokers.length > 0 && chips(...drainedBrokers.map((id) => brokerLink(id))),
    "Turn it on": state === "off" && command("semel config set semel.auto.reassign.enable=true"),
  });
  const isPaused = state === "paused";
  return card(
    "Automatic reassignment",
    [padded(summary, ...reasons.map((reason) => h("p", {}, sentence(reason)))), moves.length > 0 && moveTable(moves)],
    state !== "off" && action(isPaused ? "Resume" : "Pause", () => setPaused(!isPaused)),
  );
}

/** @param {AutoReassign["moves"]} moves */
function moveTable(moves) {
  return table(moves, {
    label: "Moves in progress",
    key: (move) => `${move.topic}/${move.partition}`,
    empty: null,
    columns: [
      { title: "Topic", kind: "name", cell: (move) => topicLink(move.topic) },
      { title: "Partition", kind: "number", cell: (move) => move.partition },
      { title: "Goal", cell: (move) => move.goal },
      { title: "From", kind: "nowrap", cell: (move) => (move.from < 0 ? "–" : brokerLink(move.from)) },
      { title: "To", kind: "nowrap", cell: (move) => brokerLink(move.to) },
    ],
  });
}

/** @param {boolean} paused */
function setPaused(paused) {
  const verb = paused ? "Pause" : "Resume";
  const effect = paused
    ? "Moves in progress finish. No others begin, not even to replace the replicas of a lost broker."
    : "Replicas are moved again to repair and balance the cluster.";
  formDialog({
    title: `${verb} automatic reassignment?`,
    verb,
    content: h("p", {}, effect),
    submit: async () => {
      await post("/api/auto-reassign/pause", { paused });
      return `Automatic reassignment is ${paused ? "paused" : "resumed"}.`;
    },
  });
}
