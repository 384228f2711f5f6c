// Work queues: the list of them, and one with its counts, findings, jobs and policy.

import { ApiError, get } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { bytes, count, duration } from "../lib/format.js";
import { address } from "../lib/location.js";
import { explanation } from "../ui/explanation.js";
import { filters } from "../ui/form.js";
import { brokerLink, topicLink, topicLinks } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, facts, figures, heading, muted, padded } from "../ui/parts.js";
import { listing, pagedTable } from "../ui/table.js";
import { deadJobActions, jobsCard } from "./jobs.js";

/** @import { Queue, QueueRow } from "../api.js" */

/** @param {AbortSignal} view */
export function queuesView(view) {
  return [
    heading("Queues"),
    filters(),
    live(view, 5000, async (signal) => {
      const page = await get("/api/queues", listing(), signal);
      const content = pagedTable(page, {
        label: "Queues",
        key: (queue) => queue.name,
        opens: true,
        empty: empty("No queues", "Create one with semel queue create. Queues that you have permission to describe are listed here."),
        columns: [
          { title: "Queue", kind: "name", cell: (queue) => chips(h("a", { href: queuePath(queue.name) }, queue.name), problem(queue)) },
          { title: "Topics", kind: "name", cell: (queue) => topicLinks(queue.topics) },
          { title: "Ready", kind: "number", cell: ({ status }) => count(status?.ready) },
          { title: "Running", kind: "number", cell: ({ status }) => count(status?.running) },
          { title: "Delayed", kind: "number", cell: ({ status }) => count(status?.delayed) },
          page.rows.some(({ status }) => status?.waiting) && {
            title: "Waiting",
            kind: "number",
            cell: ({ status }) => count(status?.waiting),
          },
          { title: "Dead", kind: "number", cell: dead },
          { title: "Oldest job", kind: "number", cell: ({ status }) => duration(status?.oldestAgeMs) },
        ],
      });
      return card(null, content);
    }),
  ];
}

/**
 * @param {AbortSignal} view
 * @param {string} name
 */
export function queueView(view, name) {
  const actions = h("div", { hidden: true });
  const policyCard = h("div", { class: "stack" });
  /** @type {Queue | null} */
  let known = null;
  actions.append(
    h(
      "div",
      { class: "row" },
      deadJobActions(name, "all", () => known?.status?.dead ?? 0),
    ),
  );
  const counts = live(view, 2000, async (signal) => {
    try {
      known = await get("/api/queue", { name }, signal);
    } catch (error) {
      if (error instanceof ApiError && !error.isTransient) jobs.hidden = policyCard.hidden = actions.hidden = true;
      throw error;
    }
    const { status, policy } = known;
    [actions.hidden, jobs.hidden, policyCard.hidden] = [!status?.dead, false, false];
    patch(policyCard, card("Policy", padded(policyFacts(known))));
    return figures({
      Ready: count(status?.ready),
      Running: count(status?.running),
      Delayed: count(status?.delayed),
      Waiting: policy.orderByKey && count(status?.waiting),
      Dead: count(status?.dead),
      "Oldest job": duration(status?.oldestAgeMs),
    });
  });
  const jobs = h("div", {}, jobsCard(view, name));
  return [heading(name, { parent: ["Queues", "/queues"], actions }), counts, explanation(view, "queue", name), jobs, policyCard];
}

/** @param {string} name */
function queuePath(name) {
  return `/queues/${encodeURIComponent(name)}`;
}

/** @param {QueueRow} queue */
function problem({ error, status }) {
  if (error !== null) return badge("bad", "not served", error);
  return status?.full && badge("bad", "full", status.full);
}

/** @param {QueueRow} queue */
function dead({ name, status }) {
  if (!status?.dead) return count(status?.dead);
  const label = `${count(status.dead)} dead in ${name}`;
  return h("a", { href: address(queuePath(name), { state: "dead" }), "aria-label": label }, badge("bad", count(status.dead)));
}

/** @param {Queue} queue */
function policyFacts({ topics, broker, policy }) {
  const order = policy.deadBlocksKey ? "By key; a dead job holds up its key" : "By key";
  return facts({
    Topics: topics.flatMap((topic, index) => [index > 0 && ", ", topicLink(topic)]),
    "Began at":
      policy.startGroup !== null
        ? `The offsets of group ${policy.startGroup}`
        : policy.startTimeMs !== null
          ? new Date(policy.startTimeMs).toISOString()
          : `The ${policy.skipExisting ? "latest" : "earliest"} record`,
    Attempts: count(policy.maxAttempts),
    Backoff: `${duration(policy.minBackoffMs)} to ${duration(policy.maxBackoffMs)}`,
    Lease: duration(policy.leaseMs),
    Order: policy.orderByKey ? order : "None",
    "Running jobs": policy.maxRunning > 0 ? `At most ${count(policy.maxRunning)}` : "No limit",
    "Unfinished jobs": `At most ${count(policy.maxUnfinished)}, or ${bytes(policy.maxUnfinishedBytes)}`,
    "Served by": broker === null ? muted("No broker") : brokerLink(broker),
  });
}
