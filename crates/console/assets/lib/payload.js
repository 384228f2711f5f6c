// The bytes of keys, values and headers as text, JSON and hex.

/** @import { Data } from "../api.js" */

/** @typedef {{ text: string, kind?: "key" | "string" | "literal" }} Token */

/** Deeper JSON is not indented further: the output would grow with the square of the input. */
const INDENT_MAX = 24;

/** @param {Data} data */
export function toBytes(data) {
  if (data.text !== undefined) return new TextEncoder().encode(data.text);
  return Uint8Array.from(atob(data.base64 ?? ""), (character) => character.charCodeAt(0));
}

/** @param {Uint8Array} bytes */
export function hex(bytes) {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

/**
 * Sixteen bytes a line, with their position and their ASCII characters.
 * @param {Uint8Array} bytes
 */
export function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.subarray(at, at + 16);
    const ascii = Array.from(line, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "."));
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex(line).padEnd(47)}  ${ascii.join("")}`);
  }
  return lines.join("\n");
}

/** @param {string} text Pairs of hex digits, with or without spaces. */
export function hexToBase64(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 !== 0 || /[^0-9a-f]/i.test(digits)) throw new Error("hex needs two digits, 0 to f, for each byte");
  return btoa(digits.replace(/../g, (pair) => String.fromCharCode(Number.parseInt(pair, 16))));
}

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Indents valid JSON token by token. Parsing and printing it would round 64-bit numbers and drop repeated keys.
 * @param {string} text
 * @returns {Token[]}
 */
export function indentJson(text) {
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/gs) ?? [];
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;
  return tokens.map((token, index) => {
    if (token === "{" || token === "[") {
      depth += 1;
      return { text: token + newline() };
    }
    if (token === "}" || token === "]") {
      depth -= 1;
      return { text: newline() + token };
    }
    if (token === ",") return { text: token + newline() };
    if (token === ":") return { text: ": " };
    if (token.startsWith('"')) return { text: token, kind: tokens[index + 1] === ":" ? "key" : "string" };
    return /^[{[]/.test(token) ? { text: token.replace(/\s/g, "") } : { text: token, kind: "literal" };
  });
}
