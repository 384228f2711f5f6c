// A part of a view that loads its own data, keeps it current, and fails alone.

import { ApiError } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { clock } from "../lib/format.js";
import { locationEvents } from "../lib/location.js";
import { failure } from "./parts.js";

/** @import { Child } from "../lib/dom.js" */

/**
 * Shows what `load` gives. One load runs at a time, and none while the tab is hidden.
 * @param {AbortSignal} view Ends with the view.
 * @param {number | null} intervalMs The pause between loads; null loads only when the view is refreshed.
 * @param {(signal: AbortSignal) => Promise<Child>} load
 */
export function live(view, intervalMs, load) {
  const status = h("div", { class: "stack" });
  const content = h("div", { class: "stack" }, h("p", { class: "empty loading" }, "Loading…"));
  const region = h("div", { class: "stack", "aria-busy": "true" }, status, content);
  let running = new AbortController();
  let timer = 0;
  /** @type {number | null} */
  let loadedAt = null;

  async function run() {
    stop();
    running = new AbortController();
    const { signal } = running;
    try {
      const loaded = await load(signal);
      if (signal.aborted) return;
      patch(status);
      patch(content, loaded);
      loadedAt = Date.now();
    } catch (error) {
      if (signal.aborted) return;
      showFailure(error);
      // Asking again would only fill the audit log.
      if (error instanceof ApiError && error.status === 403) return;
    } finally {
      if (!signal.aborted) region.removeAttribute("aria-busy");
    }
    if (intervalMs !== null) timer = window.setTimeout(runWhenVisible, intervalMs);
  }

  /** @param {unknown} error */
  function showFailure(error) {
    // During an outage the last figures are worth more than an empty page, if they say how old they are.
    const isOutage = error instanceof ApiError && error.isTransient;
    if (!isOutage) loadedAt = null;
    if (loadedAt === null) patch(content);
    // An all-clear from before the failure is no longer known to be true.
    for (const allClear of content.querySelectorAll(".notice.good")) allClear.remove();
    const age = loadedAt !== null && h("span", {}, `Last updated at ${clock(loadedAt)}.`);
    const retry = h("button", { type: "button", class: "small", click: run }, "Try again");
    patch(status, failure(error, h("div", { class: "row" }, retry, age)));
  }

  function runWhenVisible() {
    if (document.hidden) document.addEventListener("visibilitychange", run, { once: true, signal: running.signal });
    else void run();
  }

  function reload() {
    loadedAt = null;
    region.setAttribute("aria-busy", "true");
    void run();
  }

  function stop() {
    running.abort();
    clearTimeout(timer);
  }

  view.addEventListener("abort", stop);
  locationEvents.addEventListener("refresh", reload, { signal: view });
  void run();
  return region;
}
