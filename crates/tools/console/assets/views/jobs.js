// The unfinished jobs of a work queue, the dialog that shows one, and redriving or discarding dead ones.

import { get, post, session } from "../lib/api.js";
import { h, multiline, replace } from "../lib/dom.js";
import { count, dateTime, plural, timestamp, UNKNOWN } from "../lib/format.js";
import { changed, choiceParameter, parameter, refresh, remember } from "../lib/location.js";
import { action, formDialog, openDialog } from "../ui/dialog.js";
import { select, values } from "../ui/form.js";
import { live } from "../ui/live.js";
import { badge, card, empty, facts, failure, muted } from "../ui/parts.js";
import { payload, preview, undecodedNotice } from "../ui/payload.js";
import { pager, step, table } from "../ui/table.js";
import { headers } from "./record.js";

/** @import { Job, JobRow } from "../api.js" */

const STATES = /** @type {const} */ (["ready", "running", "delayed", "waiting", "dead"]);
const TONES = /** @type {const} */ ({ ready: "plain", running: "good", delayed: "warn", waiting: "plain", dead: "bad" });
/** What a job's time means in each state that has one. */
const TIMES = /** @type {Record<string, string>} */ ({ running: "Lease expires", delayed: "Next attempt", dead: "Died" });

/**
 * @param {AbortSignal} view
 * @param {string} name
 */
export function jobsCard(view, name) {
  /** @returns {void} */
  const choose = () => refresh(changed({ state: values(filter).state, page: null }));
  const choices = STATES.map((state) => /** @type {[string, string]} */ ([state, state.replace(/^./, (first) => first.toUpperCase())]));
  const filter = h("form", { class: "toolbar", change: choose }, select("State", "state", [["", "Any"], ...choices], parameter("state")));
  const list = live(view, 5000, async (signal) => {
    const state = choiceParameter("state", STATES);
    const { rows, nextPage } = await get("/api/queue/jobs", { name, state, page: parameter("page") }, signal);
    const links = [parameter("page") && step("First page", { page: null }), nextPage && step("Next", { page: nextPage })];
    return h("div", {}, undecodedNotice(rows), jobTable(name, rows, state), links.some(Boolean) && pager("Oldest first", links));
  });
  // The boxes themselves are the selection, so that an action never takes a job that is no longer shown.
  const selected = () => [...list.querySelectorAll("input")].filter((box) => box.checked);
  const bar = h(
    "div",
    { class: "selection row" },
    deadJobActions(name, selected, () => selected().length),
  );
  const opened = parameter("job");
  // The view is not in the document yet.
  if (opened) queueMicrotask(() => openJob(name, opened));
  return h("div", { class: "jobs" }, card("Jobs", [list, bar], filter));
}

/**
 * @param {string} name
 * @param {"all" | (() => HTMLInputElement[])} which
 * @param {() => number} howMany
 */
export function deadJobActions(name, which, howMany) {
  const scope = which === "all" ? "all dead jobs" : "selected";
  /**
   * @param {"Redrive" | "Discard"} verb
   * @param {string} effect
   */
  function confirm(verb, effect) {
    const boxes = which === "all" ? null : which();
    const selection = boxes ? { ids: boxes.map((box) => box.value) } : { all: true };
    const isRedrive = verb === "Redrive";
    formDialog({
      title: `${verb} ${plural(howMany(), "dead job")}?`,
      verb,
      destroys: !isRedrive,
      content: h("p", {}, effect, !boxes && " This includes any job that dies before you confirm."),
      submit: async () => {
        const { jobs } = await post(isRedrive ? "/api/queue/redrive" : "/api/queue/discard", { name, confirm: name, ...selection });
        for (const box of boxes ?? []) box.checked = false;
        return `${isRedrive ? "Redrove" : "Discarded"} ${plural(jobs, "job")}.`;
      },
    });
  }
  return [
    action(`Redrive ${scope}`, () => confirm("Redrive", "Each job gets all its attempts again, in this queue only."), { kind: "primary" }),
    action(`Discard ${scope}`, () => confirm("Discard", "Each job is permanently removed without a result."), { kind: "danger" }),
  ];
}

/**
 * @param {string} name
 * @param {JobRow[]} jobs
 * @param {string | undefined} state
 */
function jobTable(name, jobs, state) {
  const canSelect = !session.readOnly;
  const open = (/** @type {JobRow} */ { id, state }) =>
    h(
      "span",
      { class: "check" },
      canSelect && state === "dead" && h("input", { type: "checkbox", value: id, "aria-label": `Select ${id}` }),
      h("button", { type: "button", class: "link", "aria-label": `Job ${id}`, click: () => openJob(name, id) }, id),
    );
  const hint = (state ?? "ready") === "ready" && "A record is listed here only after the queue has read it from its topic.";
  return table(jobs, {
    label: "Jobs",
    opens: true,
    key: (job) => job.id,
    empty: empty(state ? `No ${state} jobs` : "No unfinished jobs", hint),
    columns: [
      { title: "Job", kind: "nowrap", cell: open },
      { title: "State", cell: (job) => badge(TONES[job.state], job.state) },
      { title: "Failed attempts", kind: "number", cell: (job) => count(job.failures) },
      { title: "Time", kind: "nowrap", cell: (job) => (hasTime(job) ? [muted(TIMES[job.state], " "), shortTime(job.time)] : UNKNOWN) },
      {
        title: "Last error",
        kind: "clip error",
        cell: ({ lastError }) => lastError && h("span", { title: lastError }, lastError.split("\n")[0]),
      },
      jobs.some((job) => job.key) && { title: "Key", kind: "clip", cell: (job) => preview(job.key) },
      { title: "Value", kind: "clip value", cell: (job) => preview(job.value) },
    ],
  });
}

/** @param {JobRow} job */
function hasTime({ state, time }) {
  return state in TIMES && time !== null;
}

/**
 * Without the date if that is today.
 * @param {number | null} ms
 */
function shortTime(ms) {
  return dateTime(ms).replace(dateTime(Date.now()).slice(0, 11), "");
}

/**
 * @param {string} name
 * @param {string} id
 */
function openJob(name, id) {
  const content = h("div", { class: "stack" }, h("p", { class: "empty loading" }, "Loading…"));
  const close = h("button", { type: "button", click: () => dialog.close() }, "Close");
  const dialog = openDialog(`Job ${id}`, [content, h("footer", {}, close)], "large");
  remember({ job: id });
  dialog.addEventListener("close", () => remember({ job: null }));
  get("/api/queue/job", { name, id }).then(
    (job) => replace(content, details(job)),
    (error) => replace(content, failure(error)),
  );
}

/** @param {Job} job */
function details(job) {
  const fileName = job.id.replaceAll("/", "-");
  const error =
    job.lastError && h("pre", { class: "payload", tabindex: 0, role: "group", "aria-label": "Last error" }, multiline(job.lastError));
  return [
    facts({
      State: badge(TONES[job.state], job.state),
      "Failed attempts": count(job.failures),
      [TIMES[job.state] ?? "Time"]: hasTime(job) && dateTime(job.time),
      "Record's time": timestamp(job.timestamp),
    }),
    error && h("div", { class: "block" }, h("h3", {}, "Last error"), error),
    payload("Key", job.key, `${fileName}.key`),
    payload("Value", job.value, `${fileName}.value`),
    headers(job.headers, job.headerCount),
  ];
}
