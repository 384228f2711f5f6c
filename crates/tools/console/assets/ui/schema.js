// A schema's text, the differences between two, and why one cannot read the other's records.

import { h, multiline } from "../lib/dom.js";
import { count, plural, sentence } from "../lib/format.js";
import { chips, muted, notice } from "./parts.js";

/** @import { DiffLine, Incompatibility, SchemaFormat } from "../api.js" */

export const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };

/** More would make the page slow. */
const LINES_MAX = 5000;
const HIGHLIGHTED_LENGTH_MAX = 1000;
/** The unchanged lines around a change. */
const CONTEXT = 6;

/** Each has three groups: a key or keyword, a string, and a literal. */
const JSON_TOKEN = /("(?:[^"\\]|\\.)*"(?=:))|("(?:[^"\\]|\\.)*")|([\w.+-]+)/;
const PROTOBUF_TOKEN =
  /\b(syntax|(?:package|import|option|message|enum|oneof|map|repeated|optional|required|reserved|extend|service|rpc)(?! =))\b|("(?:[^"\\]|\\.)*")|\b(\d+|true|false)\b/;
const TOKEN_CLASSES = [null, "json-key", "json-string", "json-literal"];

/**
 * @param {string} text
 * @param {SchemaFormat} format
 */
export function schemaText(text, format) {
  const lines = text.trimEnd().split(/\r?\n/);
  const rows = lines.slice(0, LINES_MAX).map((line, index) => h("div", {}, gutter(index + 1), h("code", {}, highlighted(line, format))));
  return h(
    "div",
    { class: "source" },
    rows,
    lines.length > LINES_MAX && fold(`Download the schema to see all ${count(lines.length)} lines`),
  );
}

/**
 * @param {DiffLine[]} lines
 * @param {SchemaFormat} format
 */
export function schemaDiff(lines, format) {
  const rows = [];
  let [before, after, folded] = [0, 0, 0];
  for (const [index, [sign, text]] of lines.entries()) {
    if (sign !== "+") before += 1;
    if (sign !== "-") after += 1;
    if (lines.slice(Math.max(index - CONTEXT, 0), index + CONTEXT + 1).every(([near]) => near === " ")) {
      folded += 1;
      continue;
    }
    if (folded > 0) rows.push(fold(plural(folded, "unchanged line")));
    folded = 0;
    if (rows.length >= LINES_MAX) {
      rows.push(fold("Further changes are not shown"));
      break;
    }
    const cells = [
      gutter(sign !== "+" && before),
      gutter(sign !== "-" && after),
      h("b", {}, sign),
      h("code", {}, highlighted(text, format)),
    ];
    rows.push(h(sign === " " ? "div" : sign === "+" ? "ins" : "del", {}, cells));
  }
  return h("div", { class: "source" }, rows, folded > 0 && fold(plural(folded, "unchanged line")));
}

/**
 * @param {string} title
 * @param {Incompatibility[]} causes
 */
export function incompatible(title, causes) {
  const item = (/** @type {Incompatibility} */ { path, message, kind }) =>
    h("li", {}, chips(path && h("code", {}, path), kind && h("small", {}, muted(kind))), h("p", {}, sentence(message)));
  return notice("bad", title, causes.length > 0 && h("ul", { class: "causes" }, causes.map(item)));
}

/** @param {number | false} number The style sheet draws it, so that it is not copied with the text. */
function gutter(number) {
  return h("span", { class: "gutter", "data-line": number });
}

/** @param {string} text */
function fold(text) {
  return h("p", { class: "fold" }, text);
}

/**
 * @param {string} line
 * @param {SchemaFormat} format
 */
function highlighted(line, format) {
  if (line.trimStart().startsWith("//")) return [muted(multiline(line))];
  if (line.length > HIGHLIGHTED_LENGTH_MAX) return multiline(line);
  return line.split(format === "PROTOBUF" ? PROTOBUF_TOKEN : JSON_TOKEN).flatMap((part, index) => {
    const kind = TOKEN_CLASSES[index % TOKEN_CLASSES.length];
    return part && kind ? [h("span", { class: kind }, part)] : multiline(part ?? "");
  });
}
