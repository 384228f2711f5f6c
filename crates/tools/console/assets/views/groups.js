// The list of groups of all kinds.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { choiceParameter, parameter } from "../lib/location.js";
import { filters, select } from "../ui/form.js";
import { groupLink, topicLinks } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, heading, notice } from "../ui/parts.js";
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
      const page = await get(
        "/api/groups",
        { ...listing(), ...chosen, sort: choiceParameter("sort", ["name", "type", "state", "members", "lag"]) },
        signal,
      );
      const nothing =
        chosen.type || chosen.state
          ? empty("Nothing matches the filter")
          : empty("No groups", "Groups that you have permission to describe are listed here.");
      return [
        page.truncated && notice("warn", "There are too many offsets to read at once, so lag is not shown for some groups."),
        card(null, pagedTable(page, groupTable(nothing, true))),
      ];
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
    opens: true,
    empty: nothing,
    columns: [
      { title: "Group", kind: "name", sort: sort("name"), cell: (group) => groupLink(group.id) },
      { title: "State", sort: sort("state"), cell: (group) => chips(groupState(group), blocked(group)) },
      { title: "Type", sort: sort("type"), cell: (group) => group.type },
      isWholeList && { title: "Topics", kind: "name", cell: (group) => topicLinks(group.topics) },
      { title: "Members", kind: "number", sort: sort("members"), cell: (group) => count(group.members) },
      { title: "Lag", kind: "number", sort: sort("lag"), cell: lag },
    ],
  };
}

/** @param {GroupRow} group */
export function groupState({ state }) {
  if (state === "Stable") return badge("good", state);
  return badge(state === "Empty" || state === "Dead" ? "plain" : "warn", state);
}

/** @param {GroupRow} group */
function blocked(group) {
  return (
    group.blocked > 0 && badge("warn", `${plural(group.blocked, "offset")} blocked`, "An open transaction blocks read_committed consumers.")
  );
}

/** @param {{ lag: number | null, lagExact: boolean }} row */
export function lag(row) {
  if (row.lag === null || row.lagExact) return count(row.lag);
  return h("span", { title: "An estimate: it may include markers and aborted records, or omit some partitions." }, `≈ ${count(row.lag)}`);
}
