// The list of groups of all kinds.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { choiceParameter, parameter } from "../lib/location.js";
import { filters, select } from "../ui/form.js";
import { groupLink, topicLinks } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, empty, heading } from "../ui/parts.js";
import { listing, pagedTable } from "../ui/table.js";

/** @import { GroupRow } from "../api.js" */

const TYPES = /** @type {const} */ (["classic", "consumer", "share", "streams"]);
const STATES = ["Stable", "Empty", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling", "NotReady"];

/** @param {AbortSignal} view */
export function groupsView(view) {
  return [
    heading("Groups"),
    filters(
      select("Type", "type", [["", "Any"], ...TYPES], parameter("type")),
      select("State", "state", [["", "Any"], ...STATES], parameter("state")),
    ),
    live(view, 5000, async (signal) => {
      const chosen = { type: choiceParameter("type", TYPES), state: parameter("state") };
      const page = await get("/api/groups", { ...listing(), ...chosen, sort: choiceParameter("sort", ["name", "type", "state"]) }, signal);
      const nothing =
        chosen.type || chosen.state
          ? empty("Nothing matches the filter")
          : empty("No groups", "Groups that you have the right to describe are listed here.");
      return card(null, pagedTable(page, groupTable(nothing, true)));
    }),
  ];
}

/**
 * @param {import("../lib/dom.js").Child} nothing
 * @param {boolean} isWholeList The list of all groups can be sorted, and names their topics.
 * @returns {import("../ui/table.js").Table<GroupRow>}
 */
export function groupTable(nothing, isWholeList) {
  const sort = (/** @type {string} */ name) => (isWholeList ? name : undefined);
  return {
    label: "Groups",
    key: (group) => group.id,
    empty: nothing,
    columns: [
      { title: "Group", kind: "name", sort: sort("name"), cell: (group) => groupLink(group.id) },
      { title: "State", sort: sort("state"), cell: groupState },
      { title: "Type", sort: sort("type"), cell: (group) => group.type },
      isWholeList && { title: "Topics", kind: "name", cell: (group) => topicLinks(group.topics) },
      { title: "Members", kind: "number", cell: (group) => count(group.members) },
      { title: "Lag", kind: "number", cell: lag },
    ],
  };
}

/** @param {GroupRow} group */
export function groupState({ state }) {
  if (state === "Stable") return badge("good", state);
  return badge(state === "Empty" || state === "Dead" ? "plain" : "warn", state);
}

/** @param {{ lag: number | null, lagExact: boolean }} row */
export function lag(row) {
  if (row.lag === null || row.lagExact) return count(row.lag);
  return h("span", { title: "An upper bound: it may count markers and aborted records." }, `≤ ${count(row.lag)}`);
}
