// A button that copies text to the clipboard.

import { h } from "../lib/dom.js";

const FEEDBACK_MS = 1500;

/**
 * The result is shown in the button itself, because an open dialog covers toasts.
 * @param {string} subject What is copied, for screen readers.
 * @param {() => string} text
 * @param {string} [label]
 */
export function copyButton(subject, text, label = "Copy") {
  /** @param {Event} event */
  async function click({ currentTarget: button }) {
    if (!(button instanceof HTMLElement)) return;
    button.textContent = (await copy(text(), button)) ? "Copied" : "Copy failed";
    setTimeout(() => button.replaceChildren(label), FEEDBACK_MS);
  }
  return h("button", { type: "button", class: "small copy", "aria-label": `${label} ${subject}`, "aria-live": "polite", click }, label);
}

/**
 * @param {string} text
 * @param {HTMLElement} button
 */
async function copy(text, button) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // The Clipboard API exists only over HTTPS and on loopback. Copying from a text area would change line endings, so the event
    // supplies the text. Safari fires that event only if something is selected.
    const supply = (/** @type {ClipboardEvent} */ event) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", supply);
    getSelection()?.selectAllChildren(button);
    const isCopied = document.execCommand("copy");
    getSelection()?.removeAllRanges();
    document.removeEventListener("copy", supply);
    return isCopied;
  }
}
