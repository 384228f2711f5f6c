// The console's entry: it finds the session, draws the frame, and shows the view that the address names.

import { loadSession, session, sessionEvents } from "./lib/api.js";
import { h, replace } from "./lib/dom.js";
import { locationEvents, navigate, refresh } from "./lib/location.js";
import { applyTheme, frame, markSection } from "./ui/frame.js";
import { failure, heading } from "./ui/parts.js";
import { loginView } from "./views/login.js";
import { route } from "./views/routes.js";

const app = document.getElementById("app") ?? document.body;
const main = h("main", { id: "main", class: "stack", tabindex: -1 });
let view = new AbortController();

async function start() {
  endView();
  try {
    await loadSession();
  } catch (error) {
    const retry = h("div", {}, h("button", { type: "button", click: start }, "Try again"));
    replace(app, h("main", { class: "login" }, heading("Semel"), failure(error, retry)));
    return;
  }
  replace(app, session.authenticated ? frame(main, start) : loginView(start));
  showView();
}

function showView() {
  endView();
  if (!session.authenticated) return;
  const { section, content } = route(location.pathname, view.signal);
  markSection(section);
  replace(main, content);
}

function endView() {
  view.abort();
  view = new AbortController();
  replace(main);
  for (const dialog of document.querySelectorAll("dialog")) dialog.remove();
}

function onNavigation() {
  showView();
  window.scrollTo(0, 0);
  // Screen readers announce the new view, and Tab goes on from its top.
  main.querySelector("h1")?.focus({ preventScroll: true });
}

/** @param {MouseEvent} event */
function followLink(event) {
  const link = event.target instanceof Element ? event.target.closest("a") : null;
  const isModified = event.metaKey || event.ctrlKey || event.shiftKey || event.altKey;
  if (!link || isModified || link.origin !== location.origin || /^\/(api|auth)\//.test(link.pathname) || link.download) return;
  event.preventDefault();
  if (link.hash === "#main") main.focus();
  else if (link.hasAttribute("data-refresh")) refresh(link.pathname + link.search);
  else navigate(link.pathname + link.search);
}

document.addEventListener("click", followLink);
window.addEventListener("popstate", onNavigation);
locationEvents.addEventListener("navigate", onNavigation);
sessionEvents.addEventListener("expired", () => {
  session.authenticated = false;
  void start();
});
applyTheme();
void start();
