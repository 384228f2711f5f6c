// What has moved from a mirror's source, and the applications that tie its topics together.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { address, numberParameter } from "../lib/location.js";
import { bullets } from "../ui/explanation.js";
import { live } from "../ui/live.js";
import { badge, card, empty, figures, heading, notice } from "../ui/parts.js";
import { pagedTable, paging } from "../ui/table.js";

/** @import { MovePlan } from "../api.js" */

/**
 * @param {AbortSignal} view
 * @param {string} id
 */
export function wavesView(view, id) {
  return [
    heading("What has moved", { parent: [id, address("/mirror", { id })] }),
    // Each refresh reads all groups and producers of the source.
    live(view, 60_000, async (signal) => {
      const plan = await get("/api/mirror/plan", { id, ...paging(), applications: numberParameter("applications") }, signal);
      return [
        plan.unknown.length > 0 && notice("warn", "These could not be read.", bullets(plan.unknown)),
        figures({ "Topics moved": count(plan.moved), "Topics still to move": count(plan.topicPage.total - plan.moved) }),
        topics(plan),
        applications(plan),
      ];
    }),
  ];
}

/** @param {MovePlan} plan */
function topics({ topicPage }) {
  const content = pagedTable(topicPage, {
    label: "Topics",
    key: (row) => row.name,
    empty: empty("The source has no topics"),
    columns: [
      { title: "Topic", kind: "name", cell: (row) => row.name },
      { title: "Owner", cell: owner },
      { title: "Mirror", kind: "name", cell: ({ mirror: id }) => id && h("a", { href: address("/mirror", { id }) }, id) },
    ],
  });
  return card("Topics", content);
}

/** @param {MovePlan} plan */
function applications({ applicationPage }) {
  /** @type {import("../ui/table.js").Table<MovePlan["applicationPage"]["rows"][number]>} */
  const layout = {
    label: "Applications",
    key: (row) => `${row.producer}/${row.name}`,
    empty: empty("No groups or transactional producers"),
    columns: [
      { title: "Application", kind: "name", cell: (row) => row.name },
      { title: "Kind", cell: (row) => (row.producer ? "producer" : "group") },
      { title: "Owner", cell: owner },
      { title: "Topics", kind: "name", cell: (row) => row.topics.join(", ") },
    ],
  };
  return card("Applications", pagedTable(applicationPage, layout, "applications"));
}

/** @param {{ moved: boolean }} row */
function owner({ moved }) {
  return moved ? badge("good", "Semel") : badge("plain", "source");
}
