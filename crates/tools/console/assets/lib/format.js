// Numbers, sizes and times as people read them. What is not known is a dash.

/** @typedef {number | null | undefined} Known */

export const UNKNOWN = "–";

const whole = new Intl.NumberFormat("en-US");
const short = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });

/** @param {Known} value */
export function count(value) {
  return value == null ? UNKNOWN : whole.format(value);
}

/** @param {number} value */
export function compact(value) {
  return short.format(value);
}

/**
 * @param {number} value
 * @param {string} noun One whose plural ends in s.
 */
export function plural(value, noun) {
  return `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** @param {Known} value */
export function bytes(value) {
  if (value == null) return UNKNOWN;
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  const rounded = Number(value.toPrecision(3));
  const power = Math.min(Math.floor(Math.log10(Math.max(rounded, 1)) / 3), units.length - 1);
  return `${compact(rounded / 1000 ** power)} ${units[power]}`;
}

/** @param {Known} ms */
export function duration(ms) {
  if (ms == null) return UNKNOWN;
  if (ms < 1000) return `${compact(Math.max(ms, 0))} ms`;
  if (ms < 10_000) return `${Math.floor(ms / 100) / 10} s`;
  const seconds = Math.floor(ms / 1000);
  const parts = [
    { amount: Math.floor(seconds / 86_400), unit: "d" },
    { amount: Math.floor(seconds / 3600) % 24, unit: "h" },
    { amount: Math.floor(seconds / 60) % 60, unit: "min" },
    { amount: seconds % 60, unit: "s" },
  ];
  const first = parts.findIndex((part) => part.amount > 0);
  const shown = parts.slice(first, first + 2).filter((part) => part.amount > 0);
  return shown.map((part) => `${count(part.amount)} ${part.unit}`).join(" ");
}

/**
 * The local time as `2026-11-29 21:00:00.000`. A producer may set any timestamp: one that is no date stays a number.
 * @param {Known} ms
 */
export function timestamp(ms) {
  if (ms == null || ms < 0) return UNKNOWN;
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return local.getUTCFullYear() <= 9999 ? local.toISOString().slice(0, -1).replace("T", " ") : `@${ms}`;
}

/** @param {Known} ms */
export function dateTime(ms) {
  return timestamp(ms).replace(/\.\d+$/, "");
}

/** @param {number} ms */
export function clock(ms) {
  return dateTime(ms).slice(11);
}

/**
 * A message of the cluster's, which begins in lower case, as a sentence.
 * @param {string} text
 */
export function sentence(text) {
  const capital = text.replace(/^[a-z](?=[a-z]*[ ,:])/, (letter) => letter.toUpperCase());
  return /[.!?]$/.test(capital) ? capital : `${capital}.`;
}
