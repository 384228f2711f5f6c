// Tables, and the links that sort and page them. The server does both.

import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { changed, numberParameter, parameter } from "../lib/location.js";
import { empty } from "./parts.js";

/** @import { Page } from "../api.js" */
/** @import { Child } from "../lib/dom.js" */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => Child} cell
 * @property {string} [kind] The class of its cells: `number`, `name`, `nowrap`, `wide`, `clip`, `actions`, or
 * `secondary`, which a narrow window leaves out.
 * @property {string} [sort] The server's name for this order.
 */

/**
 * @template Row
 * @typedef {object} Table
 * @property {string} label
 * @property {(Column<Row> | false)[]} columns
 * @property {(row: Row) => string | number} key
 * @property {Child} empty
 * @property {(row: Row) => string} [rowClass]
 * @property {boolean} [opens] A click on a row activates its first link, which is also how the keyboard opens it.
 */

const PAGE_ROWS = 50;
const DOUBLE_CLICK_MS = 250;

/**
 * The page that the address asks for.
 * @param {string} [name] The parameter that holds its offset, for a view with several tables.
 */
export function paging(name = "offset") {
  return { offset: numberParameter(name), limit: PAGE_ROWS };
}

/** The page, filter and direction that the address asks for. */
export function listing() {
  return { ...paging(), q: parameter("q"), desc: parameter("desc") ? true : undefined };
}

/**
 * @template Row
 * @param {Row[]} rows
 * @param {Table<Row>} layout
 * @returns {Child}
 */
export function table(rows, layout) {
  if (rows.length === 0) return layout.empty;
  const columns = layout.columns.filter((column) => column !== false);
  const line = (/** @type {Row} */ row) =>
    h(
      "tr",
      { "data-key": layout.key(row), class: layout.rowClass?.(row), click: layout.opens && openRow },
      columns.map((column) => h("td", { class: column.kind, "data-label": column.title }, column.cell(row))),
    );
  // It takes the focus so that the keyboard can scroll it in a narrow window.
  return h(
    "div",
    { class: "scroll", tabindex: 0, role: "group", "aria-label": layout.label },
    h(
      "table",
      { "aria-label": layout.label, class: layout.opens && "opens" },
      h("thead", {}, h("tr", {}, columns.map(header))),
      h("tbody", {}, rows.map(line)),
    ),
  );
}

/**
 * @template Row
 * @param {Page<Row>} page
 * @param {Table<Row>} layout
 * @param {string} [name] As for `paging`.
 * @returns {Child}
 */
export function pagedTable(page, layout, name = "offset") {
  const { offset, total, rows } = page;
  if (total === 0 && parameter("q")) return empty("Nothing matches the filter");
  if (rows.length === 0 && total > 0) return empty("This page is past the end of the list", step("First page", { [name]: null }));
  const end = offset + rows.length;
  const links = [
    offset > 0 && step("Previous", { [name]: Math.max(offset - PAGE_ROWS, 0) || null }),
    end < total && step("Next", { [name]: end }),
  ];
  return h("div", {}, table(rows, layout), total > rows.length && pager(`${count(offset + 1)}–${count(end)} of ${count(total)}`, links));
}

/**
 * @param {Child} position
 * @param {Child} controls
 */
export function pager(position, controls) {
  return h("div", { class: "pager" }, h("span", {}, position), h("span", { class: "row" }, controls));
}

/**
 * A link to another page of this view.
 * @param {string} label
 * @param {import("../lib/location.js").Parameters} changes
 */
export function step(label, changes) {
  return h("a", { class: "button small", href: changed(changes), "data-refresh": true, "data-key": label }, label);
}

/**
 * Opens the clicked row, unless the user is selecting text or has clicked a control in it.
 * @param {Event} event
 */
function openRow(event) {
  if (!(event instanceof MouseEvent && event.target instanceof Element) || event.target.closest("a, button, input")) return;
  const row = event.target.closest("tr");
  const link = row?.querySelector("a, button.link");
  const selection = getSelection();
  if (!row || !(link instanceof HTMLElement) || event.detail > 1) return;
  if (link instanceof HTMLAnchorElement && (event.ctrlKey || event.metaKey)) {
    window.open(link.href);
    return;
  }
  const open = () => {
    if (!link.isConnected || (selection?.type === "Range" && selection.containsNode(row, true))) return;
    // Closing a dialog returns the focus to this row.
    link.focus({ preventScroll: true });
    link.click();
  };
  // This may be the first half of a double click, which selects a word.
  const timer = setTimeout(open, DOUBLE_CLICK_MS);
  document.addEventListener("mousedown", () => clearTimeout(timer), { once: true });
}

/** @param {Omit<Column<never>, "cell">} column */
function header({ title, kind, sort }) {
  const attributes = { scope: "col", class: kind };
  if (kind === "actions") return h("th", attributes, h("span", { class: "unseen" }, title));
  if (!sort) return h("th", attributes, title);
  const isSorted = (parameter("sort") ?? "name") === sort;
  const href = changed({ sort, desc: isSorted && !parameter("desc") ? 1 : null, offset: null });
  const direction = isSorted && (parameter("desc") ? "descending" : "ascending");
  return h("th", { ...attributes, "aria-sort": direction }, h("a", { href, "data-refresh": true }, title));
}
