// A topic's records: the controls, and which of browsing, searching and following they ask for.

import { apiUrl, get, session } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { changed, choiceParameter, locationEvents, navigate, numberParameter, parameter, refresh } from "../lib/location.js";
import { action, formDialog } from "../ui/dialog.js";
import { checkbox, input, pair, positionField, positionValue, select, values } from "../ui/form.js";
import { live } from "../ui/live.js";
import { card, empty, notice } from "../ui/parts.js";
import { undecodedNotice } from "../ui/payload.js";
import { pager, step } from "../ui/table.js";
import { produce } from "./produce.js";
import { openRecord, recordTable } from "./record.js";
import { follow, search } from "./record-streams.js";
import { topicHeading } from "./topic.js";

/** @import { Search } from "../api.js" */

const STATES = /** @type {const} */ (["committed", "aborted", "open"]);
const EXPORT_MAX = 100_000;
/** @type {Record<string, string>} */
const PLACEHOLDERS = { header: "NAME or NAME=TEXT", field: "customer.name=Ada" };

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
    else replace(results, isFiltered() ? search(shown.signal, { ...query, from: query.from ?? "latest" }) : browse(shown.signal, query));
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

/**
 * @param {string} topic
 * @returns {Search}
 */
function selection(topic) {
  return {
    topic,
    partition: numberParameter("partition"),
    from: parameter("from") === "latest" ? undefined : parameter("from"),
    state: choiceParameter("state", STATES),
    markers: Boolean(parameter("markers")),
    [choiceParameter("in", ["key", "header", "field"]) ?? "text"]: parameter("q"),
  };
}

function controls() {
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    const chosen = values(form);
    const { partition, q, state, markers } = chosen;
    const from = positionValue(chosen);
    refresh(changed({ partition, from, q, in: chosen.in, state, markers, cursor: null, follow: from ? null : parameter("follow") }));
  }

  function showSyntax() {
    const scope = values(form).in ?? "";
    form.q.placeholder = PLACEHOLDERS[scope] ?? "Text to find";
    syntax.hidden = scope !== "field";
  }

  const syntax = h(
    "small",
    { class: "muted" },
    "Examples: customer.name=Ada, items[0].cents>=500, status!=paid, note~late (contains), coupon (exists).",
  );
  const form = h(
    "form",
    { class: "toolbar record-search", role: "search", submit, change: showSyntax },
    input("Partition", "partition", { value: parameter("partition"), size: 5, inputmode: "numeric", pattern: "\\d+", placeholder: "All" }),
    positionField(
      "Start at",
      [
        ["", "Newest"],
        ["earliest", "Oldest"],
      ],
      parameter("from"),
    ),
    input("Search", "q", { type: "search", value: parameter("q") }),
    select(
      "Search in",
      "in",
      [
        ["", "Everything"],
        ["key", "Key"],
        ["header", "Header"],
        ["field", "JSON field"],
      ],
      parameter("in"),
    ),
    select("State", "state", [["", "Any"], ...STATES], parameter("state")),
    checkbox("Show markers", "markers", Boolean(parameter("markers"))),
    h("button", {}, "Show"),
    syntax,
  );
  showSyntax();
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
      ? empty("No records at or after this position")
      : empty("No records yet", "Produce one, or follow the topic to see them arrive.");
    const links = [page.older && step("Older", { cursor: page.older }), page.newer && step("Newer", { cursor: page.newer })];
    const missing =
      page.unavailable.length > 0 && notice("warn", `Partitions that are unavailable are not shown: ${page.unavailable.join(", ")}.`);
    const content = card(null, [
      recordTable(topic, from ? page.records : page.records.toReversed(), nothing),
      (page.records.length > 0 || links.some(Boolean)) &&
        pager(`${plural(page.records.length, markers ? "offset" : "record")}, ${from ? "oldest" : "newest"} first`, links),
    ]);
    return [missing, undecodedNotice(page.records), content];
  });
}

/** @param {Search} query */
function offerExport(query) {
  const limit = { type: "number", min: 1, max: EXPORT_MAX, value: 10_000, required: true };
  formDialog({
    title: "Export records",
    verb: "Download",
    content: [
      h(
        "p",
        {},
        `Exports the matching records and their states, starting at ${query.from ? "the selected position" : "the oldest record"}.`,
      ),
      !query.state &&
        notice("warn", "Aborted and open records are included.", h("p", {}, "To leave them out, first set State to committed.")),
      pair(
        select("Format", "format", [
          ["jsonl", "JSON lines"],
          ["csv", "CSV"],
        ]),
        input("Maximum records", "limit", limit),
      ),
      h("p", { class: "muted" }, "JSON lines are exact. CSV puts a ' before text that a spreadsheet would run as a formula."),
      session.registry && checkbox("Add decoded keys and values", "decoded", true),
    ],
    submit: async (form) => {
      const format = form.format === "csv" ? "csv" : "jsonl";
      const href = apiUrl("/api/records/export", { ...query, format, limit: Number(form.limit), decoded: Boolean(form.decoded) });
      h("a", { href, download: `${query.topic}.${format}` }).click();
      return undefined;
    },
  });
}
