// The few icons, as paths on a grid of 16.

import { svg } from "../lib/dom.js";

const RING = "M8 1.7a6.3 6.3 0 1 0 0 12.6A6.3 6.3 0 0 0 8 1.7Z";

const PATHS = {
  overview: "M1.5 8h3l2-5 3 10 2-5h3",
  brokers: "M2 2.5h12V7H2ZM2 9h12v4.5H2ZM4.5 4.75h.1M4.5 11.25h.1",
  topics: "M2 4h12M2 8h8M2 12h10",
  schemas: "M6 2.5c-3.5 0-.5 5.5-4 5.5 3.5 0 .5 5.5 4 5.5M10 2.5c3.5 0 .5 5.5 4 5.5-3.5 0-.5 5.5-4 5.5",
  transactions: "M5 2.5H2.5v11H5M11 2.5h2.5v11H11M5.7 8.2l1.7 1.7 3-3.6",
  groups: "M2.5 2.5h4v4h-4ZM9.5 2.5h4v4h-4ZM2.5 9.5h4v4h-4ZM9.5 9.5h4v4h-4Z",
  queues: "M2 4v8M5 4v8M8 8h6M11.5 5.5 14 8l-2.5 2.5",
  letters: "M2 3.5h12v9H2ZM2 4.5l6 4.5 6-4.5",
  mirrors: "M8 1.5v13M5.5 4.5v7h-4ZM10.5 4.5v7h4Z",
  storage: "M2.5 4c0-2.7 11-2.7 11 0s-11 2.7-11 0L4 12.5c.4 2 7.6 2 8 0L13.5 4",
  users: "M8 2.2a2.7 2.7 0 1 0 0 5.4 2.7 2.7 0 0 0 0-5.4ZM3 13.8c0-5 10-5 10 0",
  acls: "M3.5 7h9v6.5h-9ZM5.5 7V5a2.5 2.5 0 0 1 5 0v2",
  quotas: "M3 13a6.3 6.3 0 1 1 10 0M8 9.5l2.5-3",
  good: `${RING}M5.3 8.2l1.9 1.9 3.5-4`,
  info: `${RING}M8 7.5V11M8 5v.1`,
  plain: `${RING}M8 7.5V11M8 5v.1`,
  warn: "M8 2 1.5 13.5h13ZM8 6.5v3M8 11.5v.1",
  bad: `${RING}M8 4.8v3.7M8 11v.1`,
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export function icon(name) {
  return svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
}
