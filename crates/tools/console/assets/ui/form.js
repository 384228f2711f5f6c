// Labelled controls, and the toolbar whose controls are parameters of the address.

import { h, replace, visible } from "../lib/dom.js";
import { timestamp } from "../lib/format.js";
import { parameter, refresh, remember } from "../lib/location.js";

/** @import { Attributes, Child } from "../lib/dom.js" */

/** @typedef {Record<string, string | undefined>} Values A form's values by name; empty ones are missing. */

const TYPING_PAUSE_MS = 200;

let fieldCount = 0;

/**
 * @param {string} label
 * @param {string} name
 * @param {Attributes} [attributes]
 * @param {string} [hint]
 */
export function input(label, name, attributes = {}, hint) {
  return field(label, h("input", { name, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes }), hint);
}

/**
 * @param {string} label
 * @param {string} name
 * @param {Attributes} [attributes]
 * @param {string} [hint]
 */
export function textarea(label, name, attributes = {}, hint) {
  return field(label, h("textarea", { name, rows: 3, spellcheck: "false", ...attributes }), hint);
}

/**
 * @param {string} label
 * @param {string} name
 * @param {(string | [value: string, label: string])[]} choices
 * @param {string} [chosen]
 */
export function select(label, name, choices, chosen) {
  const options = choices.map((choice) => {
    const [value, text] = typeof choice === "string" ? [choice, choice] : choice;
    return h("option", { value, selected: value === chosen }, visible(text));
  });
  return field(label, h("select", { name }, options));
}

/**
 * @param {string} label
 * @param {string} name
 * @param {boolean} [checked]
 */
export function checkbox(label, name, checked = false) {
  return h("label", { class: "check" }, h("input", { type: "checkbox", name, value: 1, checked }), label);
}

/**
 * The choice of a place in a log, and beside it the field for an offset or a time when one of those is chosen.
 * @param {string} label
 * @param {[position: string, label: string][]} ends The choices that need no field.
 * @param {string} [position] As the API takes it.
 */
export function positionField(label, ends, position = "") {
  const kind = position.startsWith("@") ? "time" : /^-?\d+$/.test(position) ? "offset" : position;
  const time = kind === "time" && timestamp(Number(position.slice(1))).replace(" ", "T");
  const offset = { value: kind === "offset" && position, size: 10, pattern: "-?\\d+", title: "An offset, or -N for the last N" };
  const fields = new Map([
    ["offset", input("Offset", "positionOffset", { ...offset, required: true })],
    ["time", input("Local time", "positionTime", { type: "datetime-local", step: "any", value: time, required: true })],
  ]);
  const choice = select(label, "positionKind", [...ends, ["offset", "An offset"], ["time", "A time"]], kind);
  const detail = h("div", { class: "stack" }, fields.get(kind));
  choice.addEventListener("change", () => replace(detail, fields.get(choice.querySelector("select")?.value ?? "")));
  return [choice, detail];
}

/**
 * What a `positionField` holds, as the API takes it.
 * @param {Values} form
 */
export function positionValue({ positionKind, positionOffset, positionTime }) {
  return positionTime ? `@${new Date(positionTime).getTime()}` : (positionOffset ?? positionKind);
}

/** @param {...Child} fields */
export function pair(...fields) {
  return h("div", { class: "pair" }, ...fields);
}

/**
 * @param {HTMLFormElement} form
 * @returns {Values}
 */
export function values(form) {
  const fields = new FormData(form);
  const names = [...form.elements].flatMap((control) => control.getAttribute("name") ?? []);
  return Object.fromEntries(names.map((name) => [name, fields.get(name)?.toString() || undefined]));
}

/**
 * Lines of `NAME=VALUE`. A value may hold `=`, and a name may repeat.
 * @param {string | undefined} text
 * @returns {[string, string][]}
 */
export function assignments(text = "") {
  const lines = text.split(/\r?\n/).filter((line) => line.trim() !== "");
  return lines.map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`the line "${line}" must have the form NAME=VALUE`);
    return [line.slice(0, at).trim(), line.slice(at + 1)];
  });
}

/** @param {string | undefined} text */
export function optionalNumber(text) {
  return text === undefined ? undefined : Number(text);
}

/**
 * A filter by name and further controls, which act while they are changed.
 * @param {...Child} controls
 */
export function filters(...controls) {
  let timer = 0;
  const apply = () => {
    if (!form.isConnected) return;
    remember({ ...values(form), offset: null });
    refresh();
  };
  const form = h(
    "form",
    {
      class: "toolbar",
      role: "search",
      submit: (event) => event.preventDefault(),
      input: () => {
        clearTimeout(timer);
        timer = window.setTimeout(apply, TYPING_PAUSE_MS);
      },
    },
    input("Filter", "q", { type: "search", value: parameter("q"), placeholder: "Part of a name" }),
    ...controls,
  );
  return form;
}

/**
 * @param {string} label
 * @param {HTMLElement} control
 * @param {string} [hint]
 */
function field(label, control, hint) {
  fieldCount += 1;
  control.id = `field-${fieldCount}`;
  const hintId = `${control.id}-hint`;
  if (hint) control.setAttribute("aria-describedby", hintId);
  return h("div", { class: "field" }, h("label", { for: control.id }, label), control, hint && h("small", { id: hintId }, hint));
}
