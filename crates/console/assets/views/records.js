// A topic's records: the controls, and which of browsing, searching and following they ask for.

import { apiUrl, get } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { changed, choiceParameter, locationEvents, navigate, numberParameter, parameter, refresh } from "../lib/location.js";
import { action, formDialog } from "../ui/dialog.js";
import { checkbox, input, pair, positionField, positionValue, select, values } from "../ui/form.js";
import { live } from "../ui/live.js";
import { card, empty, notice } from "../ui/parts.js";
import { pager, step } from "../ui/table.js";
import { produce } from "./produce.js";
import { openRecord, recordTable } from "./record.js";
import { follow, search } from "./record-streams.js";
import { topicHeading } from "./topic.js";

/** @import { Search } from "../api.js" */

const STATES = /** @type {const} */ (["committed", "aborted", "open"]);
const EXPORT_MAX = 100_000;

/**
 * @param {AbortSignal} view
 * @param {string} topic
 */
export function recordsView(view, topic) {
  const results = h("div", { class: "stack" });
  const following = h("button", { type: "button", click: toggleFollowing }, "Follow live");
  let shown = new AbortController();

  function show() {
    shown.abort();
    shown = new AbortController();
    const query = selection(topic);
    const isFollowing = Boolean(parameter("follow"));
    following.ariaPressed = String(isFollowing);
    if (isFollowing) replace(results, follow(shown.signal, query, isFiltered()));
    else replace(results, isFiltered() ? search(shown.signal, query) : browse(shown.signal, query));
  }

  view.addEventListener("abort", () => shown.abort());
  locationEvents.addEventListener("refresh", show, { signal: view });
  show();
  const [, partition, offset] = /^(\d+)\/(\d+)$/.exec(parameter("record") ?? "") ?? [];
  if (offset) openRecord(topic, Number(partition), Number(offset));

  const exporting = h("button", { type: "button", click: () => offerExport(selection(topic)) }, "Export");
  return [topicHeading(topic, [following, exporting, action("Produce", () => produce(topic), { kind: "primary" })]), controls(), results];
}

function toggleFollowing() {
  navigate(changed({ follow: parameter("follow") ? null : 1, from: null, cursor: null }));
}

function isFiltered() {
  return Boolean(parameter("q") ?? choiceParameter("state", STATES));
}

/** The start that is in force. A search reads forwards, so it can't begin at the newest record. */
function start() {
  return parameter("from") ?? (isFiltered() && !parameter("follow") ? "earliest" : undefined);
}

/**
 * @param {string} topic
 * @returns {Search}
 */
function selection(topic) {
  return {
    topic,
    partition: numberParameter("partition"),
    from: parameter("from"),
    state: choiceParameter("state", STATES),
    markers: !parameter("noMarkers"),
    [choiceParameter("in", ["key", "header"]) ?? "text"]: parameter("q"),
  };
}

function controls() {
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    const chosen = values(form);
    const { partition, q, state, noMarkers } = chosen;
    const from = positionValue(chosen);
    refresh(changed({ partition, from, q, in: chosen.in, state, noMarkers, cursor: null, follow: from ? null : parameter("follow") }));
    if (!from) form.positionKind.value = start() ?? "";
  }

  const form = h(
    "form",
    { class: "toolbar", role: "search", submit },
    input("Partition", "partition", { value: parameter("partition"), size: 5, inputmode: "numeric", pattern: "\\d+", placeholder: "All" }),
    positionField(
      "Start at",
      [
        ["", "Newest"],
        ["earliest", "Oldest"],
      ],
      start(),
    ),
    input("Search", "q", { type: "search", value: parameter("q"), placeholder: "Text, or NAME=TEXT of a header" }),
    select(
      "Search in",
      "in",
      [
        ["", "Everything"],
        ["key", "Key"],
        ["header", "Header"],
      ],
      parameter("in"),
    ),
    select("State", "state", [["", "Any"], ...STATES], parameter("state")),
    checkbox("Hide markers", "noMarkers", Boolean(parameter("noMarkers"))),
    h("button", {}, "Show"),
  );
  return form;
}

/**
 * @param {AbortSignal} shown
 * @param {Search} query
 */
function browse(shown, { topic, partition, from, markers }) {
  return live(shown, null, async (signal) => {
    const cursor = parameter("cursor");
    const page = await get("/api/records", { topic, partition, markers, cursor, from: cursor ? undefined : from }, signal);
    const nothing = from
      ? empty("No records from there on")
      : empty("No records yet", "Produce one, or follow the topic to see them arrive.");
    const links = [page.older && step("Older", { cursor: page.older }), page.newer && step("Newer", { cursor: page.newer })];
    const missing =
      page.unavailable.length > 0 && notice("warn", `Partitions without a leader are left out: ${page.unavailable.join(", ")}.`);
    const content = card(null, [
      recordTable(topic, from ? page.records : page.records.toReversed(), nothing),
      (page.records.length > 0 || links.some(Boolean)) &&
        pager(`${plural(page.records.length, "offset")}, the ${from ? "oldest" : "newest"} first`, links),
    ]);
    return [missing, content];
  });
}

/** @param {Search} query */
function offerExport(query) {
  const limit = { type: "number", min: 1, max: EXPORT_MAX, value: 10_000, required: true };
  formDialog({
    title: "Export records",
    verb: "Download",
    content: [
      h("p", {}, `The file has the records that match, from ${query.from ? "the chosen start" : "the oldest"} on, each with its state.`),
      pair(
        select("Format", "format", [
          ["jsonl", "JSON lines"],
          ["csv", "CSV"],
        ]),
        input("Records at most", "limit", limit),
      ),
    ],
    submit: async (form) => {
      const format = form.format === "csv" ? "csv" : "jsonl";
      const href = apiUrl("/api/records/export", { ...query, format, limit: Number(form.limit) });
      h("a", { href, download: `${query.topic}.${format}` }).click();
      return undefined;
    },
  });
}
