// Which view each address shows.

import { h } from "../lib/dom.js";
import { parameter } from "../lib/location.js";
import { card, empty, heading } from "../ui/parts.js";
import { aclsView } from "./acls.js";
import { brokerReplicasView, brokerSettingsView, brokersView, brokerView } from "./brokers.js";
import { deadLettersView } from "./dead-letters.js";
import { groupView } from "./group.js";
import { groupsView } from "./groups.js";
import { mirrorsView, mirrorView } from "./mirrors.js";
import { overviewView } from "./overview.js";
import { queuesView, queueView } from "./queues.js";
import { quotasView } from "./quotas.js";
import { recordsView } from "./records.js";
import { schemasView, topicSchemasView } from "./schemas.js";
import { settingsView } from "./settings.js";
import { storageView } from "./storage.js";
import { compareView, schemaView, subjectView } from "./subject.js";
import { topicView } from "./topic.js";
import { deletedTopicsView, topicsView } from "./topics.js";
import { transactionsView, transactionView } from "./transactions.js";
import { usersView } from "./users.js";
import { wavesView } from "./waves.js";

/** @import { Child } from "../lib/dom.js" */

/**
 * A view gets a signal that ends with it, and its subject: the topic, queue, broker or schema in the path, or else the parameter `id`.
 * @type {[path: RegExp, section: string, view: (signal: AbortSignal, subject: string) => Child][]}
 */
const ROUTES = [
  [/^\/$/, "/", overviewView],
  [/^\/brokers$/, "/brokers", brokersView],
  [/^\/brokers\/(\d+)$/, "/brokers", brokerView],
  [/^\/brokers\/(\d+)\/replicas$/, "/brokers", brokerReplicasView],
  [/^\/brokers\/(\d+)\/settings$/, "/brokers", brokerSettingsView],
  [/^\/topics$/, "/topics", topicsView],
  [/^\/deleted-topics$/, "/topics", deletedTopicsView],
  [/^\/topics\/([\w.-]+)$/, "/topics", topicView],
  [/^\/topics\/([\w.-]+)\/records$/, "/topics", recordsView],
  [/^\/topics\/([\w.-]+)\/settings$/, "/topics", settingsView],
  [/^\/topics\/([\w.-]+)\/schema$/, "/topics", topicSchemasView],
  [/^\/schemas$/, "/schemas", schemasView],
  [/^\/schemas\/([\w-]+)$/, "/schemas", schemaView],
  [/^\/subject$/, "/schemas", subjectView],
  [/^\/subject\/compare$/, "/schemas", compareView],
  [/^\/transactions$/, "/transactions", transactionsView],
  [/^\/transaction$/, "/transactions", transactionView],
  [/^\/groups$/, "/groups", groupsView],
  [/^\/group$/, "/groups", groupView],
  [/^\/queues$/, "/queues", queuesView],
  [/^\/queues\/([\w.-]+)$/, "/queues", queueView],
  [/^\/dead-letters$/, "/dead-letters", deadLettersView],
  [/^\/mirrors$/, "/mirrors", mirrorsView],
  [/^\/mirror$/, "/mirrors", mirrorView],
  [/^\/mirror\/plan$/, "/mirrors", wavesView],
  [/^\/storage$/, "/storage", storageView],
  [/^\/users$/, "/users", usersView],
  [/^\/acls$/, "/acls", aclsView],
  [/^\/quotas$/, "/quotas", quotasView],
];

/**
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {{ section: string | null, content: Child }}
 */
export function route(path, signal) {
  for (const [pattern, section, view] of ROUTES) {
    const match = pattern.exec(path.replace(/(.)\/$/, "$1"));
    if (match) return { section, content: view(signal, match[1] ?? parameter("id") ?? "") };
  }
  const home = h("a", { href: "/" }, "Go to the overview.");
  return { section: null, content: [heading("Not found"), card(null, empty("The console has no page at this address", home))] };
}
