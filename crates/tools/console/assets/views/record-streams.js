// Searching and following: records that arrive as a stream, with progress and a bound.

import { ApiError, get, stream } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { bytes, count, plural, sentence } from "../lib/format.js";
import { badge, card, chips, empty, failure, notice } from "../ui/parts.js";
import { undecodedNotice } from "../ui/payload.js";
import { recordTable } from "./record.js";

/** @import { LogRecord, Search, StreamEvent } from "../api.js" */
/** @import { Child } from "../lib/dom.js" */

/** @typedef {Extract<StreamEvent, { type: "progress" }>} Progress */
/** @typedef {Extract<StreamEvent, { type: "end" }>} End */

const FOLLOWED_MAX = 100;
const DRAW_PAUSE_MS = 150;
const RETRY_PAUSE_MS = 2000;

const ENDINGS = {
  complete: "Search complete",
  matches: "Stopped at the match limit",
  bytes: "Stopped at the size limit",
  time: "Stopped at the time limit",
};

/**
 * One bounded search. "Continue search" replaces its matches with the next ones, so the page stays bounded too.
 * @param {AbortSignal} shown
 * @param {Search} query
 */
export function search(shown, query) {
  const region = h("div", { class: "stack" });
  /** @type {string | null | undefined} Kept when the search is continued. */
  let undecoded;

  /** @param {string} [cursor] */
  async function run(cursor) {
    const stopped = new AbortController();
    /** @type {LogRecord[]} */
    const records = [];
    /** @type {{ progress?: Progress, end?: End, error?: unknown, isOver?: boolean }} */
    const state = {};
    const draw = throttled(() => {
      const { progress, end, error, isOver } = state;
      const next = end ? end.cursor : progress?.cursor;
      const control = isOver
        ? next && end?.reason !== "complete" && button("Continue search", () => run(next))
        : button("Stop", () => stopped.abort());
      undecoded ??= progress?.undecoded;
      const ending = end && (end.reason === "complete" && undecoded ? "Search incomplete" : ENDINGS[end.reason]);
      const phase = isOver ? (ending ?? "Stopped") : "Searching";
      const bar = !isOver && h("progress", { "aria-label": "Offsets searched", max: progress?.total || null, value: progress?.scanned });
      const status = `${phase}: ${count(records.length)} found${query.from === "latest" && records.length > 1 ? " (newest first)" : ""}${progress ? ` in ${count(progress.scanned)} of ${plural(progress.total ?? 0, "offset")} (${bytes(progress.bytes)})` : ""}.`;
      const nothing = empty(
        end?.reason !== "complete" || undecoded ? "No matches so far" : cursor ? "No more matches" : "No records match",
      );
      if (error && !progress) return patch(region, failure(error));
      patch(
        region,
        results(
          [h("span", { role: "status" }, status), chips(bar, control)],
          recordTable(query.topic, records, nothing),
          error,
          warning(undecoded, records),
        ),
      );
    });
    draw();
    const signal = AbortSignal.any([shown, stopped.signal]);
    try {
      for await (const events of stream("/api/records/search", cursor ? { ...query, from: undefined, cursor } : query, signal)) {
        for (const event of events) {
          if (event.type === "record") records.push(event.record);
          else if (event.type === "progress") state.progress = event;
          else if (event.type === "end") state.end = event;
          else if (event.type === "error") throw new ApiError(500, event.error);
        }
        draw();
      }
    } catch (error) {
      if (!signal.aborted) state.error = error;
    }
    state.isOver = true;
    draw();
  }

  void run();
  return region;
}

/**
 * The newest records, and each that is written from now on. Open ones change when their transaction ends.
 * @param {AbortSignal} shown
 * @param {Search} query
 * @param {boolean} isFiltered
 */
export function follow(shown, { from: _, ...query }, isFiltered) {
  const region = h("div", { class: "stack" });
  /** @type {LogRecord[]} The newest first. */
  let records = [];
  /** @type {{ cursor?: string, skipped: number, undecoded?: string | null, error?: unknown }} */
  const state = { skipped: 0 };

  const draw = throttled(() => {
    const skipped = state.skipped > 0 ? ` Skipped ${plural(state.skipped, "record")} that arrived too fast to display.` : "";
    const status = state.error
      ? badge("bad", "interrupted")
      : chips(badge("good", "live"), `Showing up to ${FOLLOWED_MAX} of the newest records.${skipped}`);
    // No event says when the last stable offset passes a record, so this table does not claim that one is held.
    const rows = records.map((record) => ({ ...record, held: false }));
    patch(
      region,
      results(status, recordTable(query.topic, rows, empty("Waiting for records")), state.error, warning(state.undecoded, rows)),
    );
  });

  /** @param {StreamEvent} event */
  function take(event) {
    if (event.type === "error") throw new ApiError(500, event.error);
    if (event.type === "record") {
      // After an interruption, what came since the last cursor comes again.
      const { partition, offset } = event.record;
      const others = records.filter((record) => record.partition !== partition || record.offset !== offset);
      records = [event.record, ...others].slice(0, FOLLOWED_MAX);
    } else if (event.type === "outcome") {
      const ended = records.filter((record) => record.partition === event.partition && record.producerId === event.producerId);
      for (const record of ended) if (record.state === "open" && record.offset < event.offset) record.state = event.state;
    } else if (event.type === "gap") {
      // Their marker may be among what was skipped, and the next one of their producer would be taken for it.
      for (const record of records) if (record.partition === event.partition && record.state === "open") record.state = "unknown";
    } else {
      state.cursor = event.cursor ?? state.cursor;
      if (event.type === "progress") Object.assign(state, { skipped: event.skipped, undecoded: event.undecoded });
    }
  }

  async function run() {
    try {
      if (!state.cursor && !isFiltered) {
        const page = await get("/api/records", { topic: query.topic, partition: query.partition, markers: query.markers }, shown);
        records = page.records.toReversed();
        state.cursor = page.end;
      }
      // The server ends each stream after a while, and the next goes on at its cursor.
      for (let hasEnded = true; hasEnded;) {
        hasEnded = false;
        draw();
        for await (const events of stream("/api/records/follow", { ...query, cursor: state.cursor }, shown)) {
          events.forEach(take);
          state.error = undefined;
          hasEnded ||= events.some((event) => event.type === "end");
          draw();
        }
      }
      throw new ApiError(0, { code: "UNAVAILABLE", message: "the console closed the stream" });
    } catch (error) {
      if (shown.aborted) return;
      state.error = error;
      draw();
      if (error instanceof ApiError && error.isTransient) setTimeout(run, RETRY_PAUSE_MS);
    }
  }

  void run();
  return region;
}

/**
 * @param {Child} status
 * @param {Child} records
 * @param {unknown} error
 * @param {Child} caveat
 */
function results(status, records, error, caveat) {
  return [h("div", { class: "stack" }, error !== undefined && failure(error), caveat), card(null, [h("header", {}, status), records])];
}

/**
 * @param {string | null | undefined} undecoded
 * @param {LogRecord[]} records
 */
function warning(undecoded, records) {
  if (!undecoded) return undecodedNotice(records);
  return notice("warn", "Matches may be missing, because some records could not be decoded.", sentence(undecoded));
}

/**
 * @param {string} label
 * @param {() => unknown} click
 */
function button(label, click) {
  return h("button", { type: "button", class: "small", click }, label);
}

/**
 * Draws at once, and then at most once in each pause, however fast events arrive.
 * @param {() => void} draw
 */
function throttled(draw) {
  let isPausing = false;
  let isStale = false;
  return function request() {
    isStale = isPausing;
    if (isPausing) return;
    isPausing = true;
    draw();
    setTimeout(() => {
      isPausing = false;
      if (isStale) request();
    }, DRAW_PAUSE_MS);
  };
}
