// The addresses of topics, records, subjects, groups and transactions. Ids go in the query, as a group may be called `..`.

import { h } from "../lib/dom.js";
import { address } from "../lib/location.js";
import { muted } from "./parts.js";

const TOPICS_SHOWN = 3;

/** @param {string} topic */
export function topicPath(topic) {
  return `/topics/${encodeURIComponent(topic)}`;
}

/** @param {string} topic */
export function topicLink(topic) {
  return h("a", { href: topicPath(topic) }, topic);
}

/** @param {string[]} topics */
export function topicLinks(topics) {
  return [
    ...topics.slice(0, TOPICS_SHOWN).flatMap((topic, index) => [index > 0 && ", ", topicLink(topic)]),
    topics.length > TOPICS_SHOWN && muted(" and more"),
  ];
}

/**
 * @param {string} label
 * @param {string} topic
 * @param {number} partition
 * @param {number} [from] Without it: the newest records.
 */
export function recordsLink(label, topic, partition, from) {
  return h("a", { href: address(`${topicPath(topic)}/records`, { partition, from }) }, label);
}

/**
 * @param {number} id
 * @param {import("../lib/dom.js").Child} [label]
 */
export function brokerLink(id, label = `Broker ${id}`) {
  return h("a", { href: `/brokers/${id}` }, label);
}

/**
 * @param {string} id
 * @param {number} [version] Without it: the latest.
 */
export function subjectLink(id, version) {
  return h("a", { href: address("/subject", { id, version }) }, id);
}

/** @param {string} id */
export function groupLink(id) {
  return h("a", { href: address("/group", { id }) }, id || muted("(empty id)"));
}

/** @param {string} id */
export function transactionLink(id) {
  return h("a", { href: address("/transaction", { id }) }, id);
}
