// Dead letters: why they died, and replaying them after a preview.

import { get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, dateTime, plural, UNKNOWN } from "../lib/format.js";
import { address, changed, navigate, parameter } from "../lib/location.js";
import { action, formDialog } from "../ui/dialog.js";
import { checkbox, input, values } from "../ui/form.js";
import { groupLink, recordsLink, topicLink } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, facts, heading, muted, notice } from "../ui/parts.js";
import { preview, undecodedNotice } from "../ui/payload.js";
import { pagedTable, paging, table } from "../ui/table.js";
import { openRecord } from "./record.js";

/** @import { DeadLetter, DeadLetters, LetterFilter, Post, Replayed } from "../api.js" */

/** @typedef {Omit<Post["/api/dead-letters/replay"]["body"], "preview">} Replay */

const FORCE = "Replay even if that repeats or overwrites work";

/** @param {AbortSignal} view */
export function deadLettersView(view) {
  const topic = parameter("topic");
  if (!topic) return [heading("Dead letters"), chooser(), live(view, 10_000, topicList)];
  /** @type {LetterFilter} */
  const filter = { from: parameter("from"), group: parameter("group"), cause: parameter("cause"), exact: Boolean(parameter("exact")) };
  const isFiltered = Object.values(filter).some(Boolean);
  const actions = [
    isFiltered && h("a", { class: "button", href: address("/dead-letters", { topic }) }, "Show all records"),
    action(isFiltered ? "Replay these" : "Replay all", () => replay({ topic, ...filter }), { kind: "primary" }),
  ];
  return [
    heading(topic, { parent: ["Dead letters", "/dead-letters"], actions }),
    // Each load reads the whole topic, so it is not repeated by itself.
    live(view, null, async (signal) => {
      const found = await get("/api/dead-letters", { topic, ...filter, ...paging() }, signal);
      return [
        !found.complete && notice("warn", "Only the start of this topic was read.", "The command semel dlq list reads the entire topic."),
        found.summary.length > 0 && card("Causes", causes(found)),
        undecodedNotice(found.letters.rows),
        card("Records", letters(topic, found)),
      ];
    }),
  ];
}

function chooser() {
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    navigate(address("/dead-letters", { topic: values(form).topic?.trim() }));
  }
  const topic = input("Dead-letter topic", "topic", { type: "search", required: true, placeholder: "The name of any topic" });
  const form = h("form", { class: "toolbar", submit }, topic, h("button", {}, "Open"));
  return form;
}

/** @param {AbortSignal} signal */
async function topicList(signal) {
  const content = table((await get("/api/dead-letter-topics", {}, signal)).topics, {
    label: "Dead-letter topics",
    opens: true,
    key: (topic) => topic,
    empty: empty(
      "No dead-letter topics",
      "Topics with dlq, dlt or dead in their name are listed here. To open another topic, enter its name.",
    ),
    columns: [{ title: "Topic", kind: "name", cell: (topic) => h("a", { href: address("/dead-letters", { topic }) }, topic) }],
  });
  return card(null, content);
}

/** @param {DeadLetters} found */
function causes({ summary }) {
  return table(summary, {
    label: "Causes",
    key: (row) => JSON.stringify([row.topic, row.group, row.cause]),
    empty: null,
    columns: [
      {
        title: "Cause",
        kind: "name",
        cell: ({ topic, group, cause, selectable }) =>
          selectable ? h("a", { href: changed({ from: topic, group, cause, exact: 1, offset: null }) }, cause || "unknown") : cause,
      },
      { title: "Source topic", kind: "name", cell: (row) => topicLink(row.topic) },
      { title: "Group", kind: "name", cell: (row) => (row.group === null ? UNKNOWN : groupLink(row.group)) },
      { title: "Last failure", kind: "nowrap", cell: (row) => dateTime(row.last) },
      { title: "Records", kind: "number", cell: (row) => count(row.letters) },
      { title: "Replayed", kind: "number", cell: (row) => count(row.replayed) },
    ],
  });
}

/**
 * @param {string} topic
 * @param {DeadLetters} found
 */
function letters(topic, found) {
  const open = (/** @type {DeadLetter} */ { id }) => {
    const [partition = 0, offset = 0] = id.split("/").map(Number);
    return h(
      "button",
      { type: "button", class: "link", "aria-label": `Record ${id}`, click: () => openRecord(topic, partition, offset) },
      id,
    );
  };
  return pagedTable(found.letters, {
    label: "Records",
    opens: true,
    key: (letter) => letter.id,
    empty: empty("No dead-letter records"),
    columns: [
      { title: "Record", cell: open },
      { title: "State", cell: state },
      { title: "Failed at", kind: "nowrap", cell: (letter) => muted(dateTime(letter.died)) },
      { title: "Source", kind: "nowrap", cell: source },
      { title: "Key", kind: "clip key", cell: (letter) => preview(letter.key) },
      { title: "Value", kind: "clip key", cell: (letter) => preview(letter.value) },
      { title: "Error", kind: "clip value", cell: ({ error }) => h("span", { title: error }, error.slice(0, 300)) },
      { title: "Attempts", kind: "number", cell: (letter) => count(letter.attempts) },
      {
        title: "Actions",
        kind: "actions",
        cell: ({ id, replayed }) => !replayed && action("Replay", () => replay({ topic, letters: [id] }), { kind: "small", subject: id }),
      },
    ],
  });
}

/** @param {DeadLetter} letter */
function state({ replayed, uncertain }) {
  if (replayed) return badge("good", "replayed");
  return chips(badge("warn", "pending"), uncertain && badge("plain", "uncertain", "The original write may have succeeded."));
}

/** @param {DeadLetter} letter */
function source({ topic, partition, offset }) {
  return partition === null || offset === null
    ? topicLink(topic)
    : recordsLink(`${topic}-${partition} at ${count(offset)}`, topic, partition, offset);
}

/** @param {Replay} chosen */
function replay(chosen) {
  formDialog({
    title: "Replay dead-letter records",
    verb: "Preview",
    content: [
      input("Target topic", "to", { placeholder: "Each record's source topic" }),
      checkbox("Include records whose original write may have succeeded", "uncertain"),
      checkbox(FORCE, "force"),
    ],
    submit: async (form) => {
      const request = { ...chosen, to: form.to?.trim(), uncertain: Boolean(form.uncertain), force: Boolean(form.force) };
      const planned = await post("/api/dead-letters/replay", { ...request, preview: true });
      if (planned.replayed === 0 && planned.withheld > 0) throw new Error(withheld(planned));
      if (planned.replayed === 0 && planned.unverified) throw new Error(planned.unverified);
      if (planned.replayed === 0)
        throw new Error(
          planned.uncertain > 0
            ? "the only remaining records are those whose original write may have succeeded"
            : "there are no records left to replay",
        );
      confirm(request, planned);
      return undefined;
    },
  });
}

/** @param {Replayed} planned */
function withheld({ withheld, risks }) {
  const next = `enter a "Target topic" that only the failed group reads, or select "${FORCE}"`;
  return `${plural(withheld, "record")} will not be replayed, or else ${risks.join(", and ")}; ${next}`;
}

/**
 * @param {Replay} request
 * @param {Replayed} planned
 */
function confirm(request, planned) {
  formDialog({
    title: `Replay ${plural(planned.replayed, "record")}?`,
    verb: "Replay",
    content: [
      h("p", {}, "Each record is written exactly once. Every group and queue that reads the target topic receives it."),
      planned.withheld > 0
        ? notice("warn", "Not all records will be replayed.", withheld(planned))
        : planned.risks.length > 0 && notice("warn", "This repeats or overwrites work.", planned.risks.join("; ")),
      !planned.complete && notice("warn", "Only the start of this topic was read.", "Use semel dlq replay for the entire topic."),
      planned.unverified !== null && notice("warn", "Not all records will be replayed.", planned.unverified),
      facts({
        To: Object.entries(planned.topics).map(([topic, letterCount]) => h("div", {}, `${topic}: ${plural(letterCount, "record")}`)),
        "Failed in groups": planned.groups.length > 0 && planned.groups.join(", "),
        Skipped: planned.uncertain > 0 && `${count(planned.uncertain)} whose original write may have succeeded`,
        Notes: planned.notes.length > 0 && planned.notes.map((note) => h("div", {}, note)),
      }),
    ],
    submit: async () => {
      const { replayed } = await post("/api/dead-letters/replay", { ...request, ends: planned.ends, preview: false });
      return `Replayed ${plural(replayed, "record")}.`;
    },
  });
}
