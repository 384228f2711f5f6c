// What stands around every view: the menu, the user, and the choice of theme.

import { post, session } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { icon } from "./icon.js";
import { badge, chips, muted, toast } from "./parts.js";

/** @type {[path: string, label: string, icon: import("./icon.js").IconName][]} */
const SECTIONS = [
  ["/", "Overview", "overview"],
  ["/brokers", "Brokers", "brokers"],
  ["/topics", "Topics", "topics"],
  ["/schemas", "Schemas", "schemas"],
  ["/transactions", "Transactions", "transactions"],
  ["/groups", "Groups", "groups"],
  ["/queues", "Queues", "queues"],
  ["/dead-letters", "Dead letters", "letters"],
  ["/mirrors", "Mirrors", "mirrors"],
  ["/storage", "Storage", "storage"],
  ["/users", "Users", "users"],
  ["/acls", "ACLs", "acls"],
  ["/quotas", "Quotas", "quotas"],
];

const THEME_KEY = "semel.theme";

/**
 * @param {HTMLElement} main
 * @param {() => unknown} onLogout
 */
export function frame(main, onLogout) {
  const menu = h(
    "nav",
    { class: "menu", "aria-label": "Main" },
    SECTIONS.map(([href, label, name]) => h("a", { href }, icon(name), label)),
  );
  const skip = h("a", { class: "skip", href: "#main" }, "Skip to content");
  return h("div", { class: "frame" }, h("header", { class: "side" }, h("div", {}, skip, brand(), menu, account(onLogout))), main);
}

export function brand() {
  return h("div", { class: "brand" }, h("img", { src: "/assets/icon.svg", alt: "", width: 24, height: 24 }), "Semel");
}

/** @param {string | null} path */
export function markSection(path) {
  for (const link of document.querySelectorAll(".menu a")) {
    link.ariaCurrent = link.getAttribute("href") === path ? "page" : null;
  }
}

/**
 * Stores a choice of theme, or applies the stored one.
 * @param {string} [choice]
 */
export function applyTheme(choice) {
  const { dataset } = document.documentElement;
  dataset.theme = choice ?? "system";
  try {
    if (choice) localStorage.setItem(THEME_KEY, choice);
    else dataset.theme = localStorage.getItem(THEME_KEY) ?? "system";
  } catch {
    // A browser may forbid storage. The choice then lasts as long as the page.
  }
}

/** @param {() => unknown} onLogout */
function account(onLogout) {
  const logOut = () =>
    post("/api/logout", {}).then(
      ({ redirect }) => (redirect ? location.assign(redirect) : onLogout()),
      (error) => toast(`You are still logged in: ${error.message}`),
    );
  return h(
    "div",
    { class: "account" },
    session.principal && h("span", { class: "name" }, session.principal),
    session.readOnly && badge("plain", "Read-only"),
    chips(themeButton(), session.loginMethods.length > 0 && h("button", { type: "button", class: "small", click: logOut }, "Log out")),
    muted(`Version ${session.version}`),
  );
}

function themeButton() {
  const themes = ["system", "light", "dark"];
  const current = () => document.documentElement.dataset.theme ?? "system";
  const next = () => {
    applyTheme(themes[(themes.indexOf(current()) + 1) % themes.length]);
    button.textContent = `Theme: ${current()}`;
  };
  const button = h("button", { type: "button", class: "small", click: next }, `Theme: ${current()}`);
  return button;
}
