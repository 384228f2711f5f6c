// The parts that every view is made of.

import { ApiError } from "../lib/api.js";
import { h, visible } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { copyButton } from "./copy.js";
import { icon } from "./icon.js";

/** @import { Child } from "../lib/dom.js" */

/** @typedef {"good" | "warn" | "bad" | "info" | "plain"} Tone */

const TOAST_MS = 6000;

/**
 * The head of a view, which also names the browser's tab.
 * @param {string} title
 * @param {{ parent?: [label: string, href: string], actions?: Child }} [options]
 */
export function heading(title, { parent, actions } = {}) {
  document.title = `${visible(title)} · Semel`;
  return h(
    "div",
    { class: "heading" },
    h("div", {}, parent && h("div", {}, h("a", { href: parent[1] }, parent[0])), h("h1", { tabindex: -1 }, title)),
    h("div", { class: "row" }, actions),
  );
}

/**
 * @param {string} label
 * @param {[label: string, path: string][]} links
 */
export function tabs(label, links) {
  const tab = (/** @type {[string, string]} */ [text, href]) =>
    h("a", { href, "aria-current": href.split("?")[0] === location.pathname && "page" }, text);
  return h("nav", { class: "tabs", "aria-label": label }, links.map(tab));
}

/**
 * @param {string | null} title
 * @param {Child} content
 * @param {Child} [aside] Stands beside the title.
 */
export function card(title, content, aside) {
  return h("section", { class: "card" }, title && h("header", {}, h("h2", {}, title), aside), content);
}

/** @param {...Child} content */
export function padded(...content) {
  return h("div", { class: "padded stack" }, ...content);
}

/** @param {...Child} content */
export function muted(...content) {
  return h("span", { class: "muted" }, ...content);
}

/** @param {...Child} content */
export function mono(...content) {
  return h("span", { class: "mono" }, ...content);
}

/** @param {...Child} content */
export function chips(...content) {
  return h("span", { class: "chips" }, ...content);
}

/**
 * @param {Tone} tone
 * @param {string} text
 * @param {string} [title]
 */
export function badge(tone, text, title) {
  return h("span", { class: `badge ${tone}`, title }, text);
}

/**
 * A row of large figures.
 * @param {Record<string, Child>} entries Those that are `false` are left out, here and in `facts`.
 */
export function figures(entries) {
  return h(
    "dl",
    { class: "card figures" },
    terms(entries).map((pair) => h("div", {}, pair)),
  );
}

/** @param {Record<string, Child>} entries */
export function facts(entries) {
  return h("dl", { class: "facts" }, terms(entries));
}

/** @param {Record<string, Child>} entries */
function terms(entries) {
  const given = Object.entries(entries).filter(([, value]) => value !== false);
  return given.map(([term, value]) => [h("dt", {}, term), h("dd", {}, value)]);
}

/**
 * @param {string} title
 * @param {Child} [hint] What would put something here.
 */
export function empty(title, hint) {
  return h("div", { class: "empty" }, h("strong", {}, title), hint && h("p", {}, hint));
}

/**
 * @param {Tone} tone
 * @param {Child} title
 * @param {...Child} content
 */
export function notice(tone, title, ...content) {
  return h("div", { class: `notice ${tone}` }, icon(tone), h("div", {}, h("strong", {}, title), ...content));
}

/**
 * The error state of a view or a form.
 * @param {unknown} error
 * @param {Child} [extra]
 */
export function failure(error, extra) {
  const message = sentence(error instanceof Error ? error.message : String(error));
  const code = error instanceof ApiError ? error.code : "";
  const title = failureTitle(error);
  const tone = code.endsWith("AUTHORIZATION_FAILED") ? "warn" : "bad";
  return h("div", { role: "alert" }, notice(tone, title ?? message, title && h("p", {}, message), extra));
}

/** @param {unknown} error */
function failureTitle(error) {
  if (!(error instanceof ApiError)) return null;
  if (error.code.endsWith("AUTHORIZATION_FAILED")) return "Permission denied.";
  return error.status === 404 ? "Not found." : null;
}

/**
 * A command for a terminal, with a button that copies it.
 * @param {string} text
 */
export function command(text) {
  return h(
    "div",
    { class: "command" },
    h("code", {}, text),
    copyButton("command", () => text),
  );
}

/**
 * Says for a moment that something is done.
 * @param {string} text
 */
export function toast(text) {
  const line = h("p", {}, text);
  document.getElementById("toasts")?.replaceChildren(line);
  setTimeout(() => line.remove(), TOAST_MS);
}
