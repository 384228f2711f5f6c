// Resetting a group's offsets: choose, see the preview, and apply exactly what it shows.

import { post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { formDialog } from "../ui/dialog.js";
import { input, pair, positionField, positionValue } from "../ui/form.js";
import { badge, empty, muted } from "../ui/parts.js";
import { table } from "../ui/table.js";

/** @import { ResetChange } from "../api.js" */

/**
 * @param {string} id
 * @param {string[]} topics Those that are suggested. A group can be given offsets in any.
 */
export function resetOffsets(id, topics) {
  formDialog({
    title: `Reset the offsets of ${id}`,
    verb: "Preview",
    content: [
      pair(
        input("Topic", "topic", { required: true, value: topics[0], list: "group-topics" }),
        input("Partitions", "partitions", {
          placeholder: "All",
          pattern: " *\\d+( *, *\\d+)* *",
          title: "Partition numbers, separated by commas",
        }),
      ),
      h(
        "datalist",
        { id: "group-topics" },
        topics.map((value) => h("option", { value })),
      ),
      pair(
        positionField("Reset to", [
          ["earliest", "Oldest"],
          ["latest", "End"],
        ]),
      ),
    ],
    submit: async (form) => {
      const topic = form.topic?.trim() ?? "";
      const partitions = form.partitions?.split(",").map(Number);
      const { changes } = await post("/api/group/reset", { id, topic, partitions, to: positionValue(form) ?? "earliest", preview: true });
      confirm(id, topic, changes);
      return undefined;
    },
  });
}

/**
 * @param {string} id
 * @param {string} topic
 * @param {ResetChange[]} changes
 */
function confirm(id, topic, changes) {
  const preview = table(changes, {
    label: "Preview",
    key: (change) => change.partition,
    empty: empty("Nothing would change"),
    columns: [
      { title: "Partition", cell: (change) => change.partition },
      { title: "Current offset", kind: "number", cell: (change) => count(change.before) },
      { title: "New offset", kind: "number", cell: (change) => count(change.after) },
      { title: "Effect", cell: effect },
    ],
  });
  formDialog({
    title: `Reset ${id} in ${topic}?`,
    verb: "Reset",
    destroys: true,
    content: [h("p", {}, "Nothing has changed yet. The group must have no members."), h("div", { class: "card" }, preview)],
    submit: async () => {
      const offsets = changes.map(({ partition, after }) => ({ partition, offset: after }));
      await post("/api/group/reset", { id, topic, offsets, preview: false });
      return `The offsets of ${plural(offsets.length, "partition")} were reset.`;
    },
  });
}

/** @param {ResetChange} change */
function effect({ before, after }) {
  if (before === null) return muted("first commit");
  if (before === after) return muted("none");
  return after > before
    ? badge("bad", `skips ${plural(after - before, "offset")}`)
    : badge("warn", `reads ${plural(before - after, "offset")} again`);
}
