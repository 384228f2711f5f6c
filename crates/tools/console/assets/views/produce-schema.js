// The fields of the produce dialog that choose the schema of a key or value.

import { get } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { input, pair, select } from "../ui/form.js";
import { muted } from "../ui/parts.js";
import { FORMATS, schemaText } from "../ui/schema.js";

const TYPING_PAUSE_MS = 250;

/**
 * @param {"Key" | "Value"} title
 * @param {string | null} subject
 */
export function schemaFields(title, subject) {
  const part = title.toLowerCase();
  const suggestions = h("datalist", { id: `${part}-subjects` });
  const [message, about] = [h("div", { class: "stack" }), h("div", { class: "stack" })];
  let shown = new AbortController();
  let timer = 0;

  /** @param {Event} event */
  function typed({ target }) {
    const q = target instanceof HTMLInputElement ? target.value.trim() : "";
    shown.abort();
    shown = new AbortController();
    clearTimeout(timer);
    replace(message);
    replace(about);
    timer = window.setTimeout(() => suggest(q, shown.signal).catch(report(shown.signal)), TYPING_PAUSE_MS);
  }

  /**
   * @param {string} q
   * @param {AbortSignal} signal
   */
  async function suggest(q, signal) {
    if (!q) return;
    const { rows } = await get("/api/subjects", { q, limit: 20, brief: true }, signal);
    replace(suggestions, ...rows.map((row) => h("option", { value: row.name })));
    await describe(q, signal);
  }

  /**
   * @param {string} name
   * @param {AbortSignal} signal
   */
  async function describe(name, signal) {
    const { format, version, text, messages } = await get("/api/subject/version", { name }, signal);
    replace(message, messages.length > 0 && select(`${title} message`, `${part}Message`, messages));
    const summary = h("summary", {}, `Enter the ${part} as JSON. It is encoded with version ${version} (${FORMATS[format]}).`);
    replace(about, h("details", {}, summary, schemaText(text, format)));
  }

  /** @param {AbortSignal} signal */
  function report(signal) {
    return (/** @type {Error} */ error) => signal.aborted || replace(about, muted(sentence(error.message)));
  }

  if (subject) describe(subject, shown.signal).catch(report(shown.signal));
  const name = input(`${title} subject`, `${part}Subject`, {
    value: subject,
    list: suggestions.id,
    placeholder: "No schema",
    input: typed,
  });
  return h("div", { class: "block" }, pair(name, message), about, suggestions);
}
