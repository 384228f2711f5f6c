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
 * Lines of bytes, with their position and their ASCII characters.
 * @param {Uint8Array} bytes
 * @param {number} width The bytes in a line.
 */
export function hexDump(bytes, width) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += width) {
    const line = bytes.subarray(at, at + width);
    const ascii = Array.from(line, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "."));
    lines.push(`${at.toString(16).padStart(4, "0")}  ${hex(line).padEnd(3 * width - 1)}  ${ascii.join("")}`);
  }
  return lines.join("\n");
}

/** @param {string} text Pairs of hex digits, with or without spaces. */
export function hexToBase64(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 !== 0 || /[^0-9a-f]/i.test(digits)) throw new Error("invalid hex: each byte needs two digits from 0 to f");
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
 * Replaces escape sequences such as `\u00fc` with their characters. Quotes, backslashes, control characters and unpaired surrogates
 * stay escaped, so the result is JSON with the same meaning.
 * @param {string} json
 */
export function unescapeJson(json) {
  return json.replace(/(\\u[dD][89abAB]\p{AHex}{2}\\u[dD][c-fC-F]\p{AHex}{2}|\\u\p{AHex}{4}|\\\/)|\\./gu, (sequence, decodable) => {
    const character = decodable ? JSON.parse(`"${sequence}"`) : sequence;
    return /["\\\p{Cc}\p{Cs}]/u.test(character) ? sequence : character;
  });
}

/**
 * The text of a key or value, unescaped if it is JSON; undefined for binary data.
 * @param {Data} data
 */
export function readable(data) {
  const { text } = data;
  if (!text?.includes("\\")) return text;
  // A shortened value cannot be parsed, so its beginning decides.
  const isShortenedJson = toBytes(data).length < data.size && /^\s*("|\{\s*"|\[\s*([[{"]|[\w.+-]+\s*,))/.test(text);
  return isShortenedJson || isJson(text) ? unescapeJson(text) : text;
}

/**
 * What Kafka's deserializers for Short, Integer and Long would read, if the data has one of their sizes.
 * @param {Data} data
 */
export function asInteger(data) {
  const bytes = [2, 4, 8].includes(data.size) ? toBytes(data) : null;
  if (bytes?.length !== data.size) return null;
  const bits = 8 * data.size;
  return `${BigInt.asIntN(bits, BigInt(`0x${hex(bytes).replaceAll(" ", "")}`))} as int${bits}`;
}

/**
 * Indents valid JSON, or its beginning, token by token. Parsing and printing it would round 64-bit numbers and drop repeated keys.
 * @param {string} text
 * @returns {Token[]}
 */
export function indentJson(text) {
  const tokens = text.match(/"(?:[^"\\]|\\.)*(?:"|\\?$)|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/gs) ?? [];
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
