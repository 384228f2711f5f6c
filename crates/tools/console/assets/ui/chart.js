// Charts over time, and bars of offsets. Widths are percentages, so nothing is drawn again when the window changes.

import { h, svg } from "../lib/dom.js";
import { clock, UNKNOWN } from "../lib/format.js";

/** @typedef {{ label: string, values: (number | null)[] }} Series One value for each time; null leaves a gap. */
/** @typedef {{ from: number, to: number, kind: string, y: number, height: number }} Span */

const TOP = 16;
const HEIGHT = 102;
const SPAN_MIN_MS = 30_000;
const TOOLTIPS_MAX = 60;
/** One held record among millions must still be seen. */
const SPAN_MIN_PERCENT = 0.8;

/**
 * @param {string} title
 * @param {number[]} times
 * @param {Series[]} series
 * @param {(value: number) => string} format
 */
export function lineChart(title, times, series, format) {
  const end = times.at(-1) ?? Date.now();
  const start = Math.min(times[0] ?? end, end - SPAN_MIN_MS);
  const xs = times.map((time) => ((time - start) / (end - start)) * 100);
  const top = axisTop(Math.max(0, ...series.flatMap(({ values }) => values.map((value) => value ?? 0))));
  const show = (/** @type {number | null | undefined} */ value) => (value == null ? UNKNOWN : format(value));
  const describe = (/** @type {number} */ index) => series.map(({ label, values }) => `${label} ${show(values.at(index))}`).join(", ");

  const plot = svg(
    "svg",
    { y: TOP, height: HEIGHT, width: "100%", viewBox: "0 0 100 100", preserveAspectRatio: "none" },
    series.map(({ values }, index) =>
      curve(
        xs,
        values.map((value) => (value === null ? null : 100 - (value / top) * 100)),
        index,
      ),
    ),
    tooltips(xs, (index) => `${clock(times[index] ?? end)}: ${describe(index)}`),
  );
  return h(
    "figure",
    { class: "chart" },
    legend(series.map(({ label, values }, index) => [`series-${index}`, [`${label} `, h("b", {}, show(values.at(-1)))]])),
    svg(
      "svg",
      { role: "img", "aria-label": `${title} since ${clock(start)}. Now: ${describe(-1)}` },
      [0, 0.5, 1].map((share) => gridLine(share, share > 0 ? format(top * share) : "")),
      plot,
      svg("text", { y: TOP + HEIGHT + 16 }, clock(start)),
      svg("text", { x: "100%", y: TOP + HEIGHT + 16, "text-anchor": "end" }, clock(end)),
    ),
  );
}

/** @param {[kind: string, label: import("../lib/dom.js").Child][]} entries */
export function legend(entries) {
  return h(
    "div",
    { class: "legend" },
    entries.map(([kind, label]) => h("span", {}, h("span", { class: `swatch ${kind}` }), label)),
  );
}

/**
 * Spans of offsets to scale.
 * @param {string} label
 * @param {number} start The offset at the left edge.
 * @param {number} length The offsets that the whole width stands for.
 * @param {Span[]} spans
 */
export function offsetBar(label, start, length, spans) {
  const percent = (/** @type {number} */ offsets) => (Math.max(offsets, 0) / Math.max(length, 1)) * 100;
  const rectangle = (/** @type {Span} */ { from, to, kind, y, height }) => {
    const width = Math.min(Math.max(percent(to - Math.max(from, start)), SPAN_MIN_PERCENT), 100);
    return svg("rect", { class: kind, x: `${Math.min(percent(from - start), 100 - width)}%`, width: `${width}%`, y, height, rx: 1 });
  };
  const height = Math.max(...spans.map((span) => span.y + span.height));
  const drawn = spans.filter((span) => span.to > span.from);
  return svg("svg", { class: "bar", height, role: "img" }, svg("title", {}, label), drawn.map(rectangle));
}

/**
 * The least round number that is not below `most`, and whose half is round too.
 * @param {number} most
 */
function axisTop(most) {
  if (most <= 2) return 2;
  const magnitude = 10 ** Math.floor(Math.log10(most));
  return magnitude * ([1, 2, 4, 6, 8].find((factor) => factor * magnitude >= most) ?? 10);
}

/**
 * @param {number} share
 * @param {string} label
 */
function gridLine(share, label) {
  const y = TOP + HEIGHT * (1 - share) + 0.5;
  return [svg("line", { class: "grid", x2: "100%", y1: y, y2: y }), svg("text", { y: y - 4 }, label)];
}

/**
 * @param {number[]} xs
 * @param {(number | null)[]} ys
 * @param {number} index
 */
function curve(xs, ys, index) {
  let line = "";
  let area = "";
  ys.forEach((y, at) => {
    if (y === null) return;
    const x = xs[at]?.toFixed(2);
    const point = `${x} ${y.toFixed(2)}`;
    const isFirst = ys[at - 1] == null;
    line += `${isFirst ? `M${point}` : ""}L${point}`;
    area += `${isFirst ? `M${x} 100` : ""}L${point}${ys[at + 1] == null ? "V100Z" : ""}`;
  });
  return svg("g", { class: `series-${index}` }, svg("path", { class: "area", d: area }), svg("path", { class: "line", d: line }));
}

/**
 * @param {number[]} xs
 * @param {(index: number) => string} describe
 */
function tooltips(xs, describe) {
  const stride = Math.ceil(xs.length / TOOLTIPS_MAX);
  return xs.flatMap((x, index) => {
    if ((xs.length - 1 - index) % stride !== 0) return [];
    const left = xs[index - stride] ?? x;
    return [svg("rect", { class: "sample", x: left, width: x - left, height: 100 }, svg("title", {}, describe(index)))];
  });
}
