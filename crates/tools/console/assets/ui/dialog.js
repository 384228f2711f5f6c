// Dialogs, and the buttons that open them. Every change to the cluster goes through `formDialog`.

import { session } from "../lib/api.js";
import { h, replace, visible } from "../lib/dom.js";
import { refresh } from "../lib/location.js";
import { values } from "./form.js";
import { failure, toast } from "./parts.js";

/** @import { Child } from "../lib/dom.js" */
/** @import { Values } from "./form.js" */

/**
 * A button that changes the cluster. A read-only console has none.
 * @param {string} label
 * @param {() => unknown} click
 * @param {{ kind?: string, subject?: string }} [options] `subject` tells the buttons of a table apart for screen readers.
 */
export function action(label, click, { kind, subject } = {}) {
  const name = subject && `${label} ${visible(subject)}`;
  return !session.readOnly && h("button", { type: "button", class: kind, "aria-label": name, click }, label);
}

/**
 * @param {string} title
 * @param {Child} content
 * @param {string} [kind]
 * @returns {HTMLDialogElement}
 */
export function openDialog(title, content, kind) {
  /** @type {HTMLDialogElement} */
  const dialog = h(
    "dialog",
    { class: kind, "aria-label": visible(title), close: () => dialog.remove() },
    h("div", { class: "stack" }, h("h2", {}, title), content),
  );
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * A form in a dialog. It stays open with the error if `submit` fails.
 * @param {object} form
 * @param {string} form.title
 * @param {Child} form.content
 * @param {string} form.verb The label of the button that submits.
 * @param {boolean} [form.destroys]
 * @param {(values: Values) => Promise<string | undefined>} form.submit Gives the sentence that says what was done.
 */
export function formDialog({ title, content, verb, destroys = false, submit }) {
  const status = h("div", { class: "stack" });
  const confirm = h("button", { class: destroys ? "primary danger" : "primary" }, verb);
  // Cancel comes first, so it has the focus where there is nothing to fill in.
  const cancel = h("button", { type: "button", click: () => dialog.close() }, "Cancel");
  const form = h("form", { class: "stack", submit: send }, content, status, h("footer", {}, cancel, confirm));
  const dialog = openDialog(title, form);

  /** @param {Event} event */
  async function send(event) {
    event.preventDefault();
    confirm.disabled = true;
    replace(status);
    try {
      const done = await submit(values(form));
      dialog.close();
      if (done === undefined) return;
      toast(done);
      refresh();
    } catch (error) {
      if (!dialog.open) toast(`${verb} failed: ${error instanceof Error ? error.message : error}`);
      replace(status, failure(error));
      confirm.disabled = false;
      confirm.focus();
    }
  }
}
