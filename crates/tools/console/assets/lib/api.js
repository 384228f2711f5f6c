// Calls of the console's API, typed by api.d.ts, and the session that they run in.

/** @import { Failure, Get, Post, Session, StreamEvent } from "../api.js" */

/** A call that the console refused, or that did not reach it. */
export class ApiError extends Error {
  /**
   * @param {number} status The HTTP status, or 0 without a response.
   * @param {Failure} failure
   */
  constructor(status, failure) {
    super(failure.message);
    this.status = status;
    this.code = failure.code;
  }

  /** Whether the same call may succeed later. */
  get isTransient() {
    return this.status === 0 || this.status === 429 || this.status >= 500;
  }
}

/** @type {Session} */
export const session = {
  authenticated: false,
  loginMethods: [],
  principal: null,
  csrfToken: "",
  readOnly: true,
  registry: false,
  version: "",
};

/** Fires `expired` when a call finds that the session has ended. */
export const sessionEvents = new EventTarget();

/** Reads the session again. */
export async function loadSession() {
  Object.assign(session, await get("/api/session", {}));
}

/**
 * @template {keyof Get} Path
 * @param {Path} path
 * @param {Get[Path]["query"]} query
 * @returns {string}
 */
export function apiUrl(path, query) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined);
  return `${path}?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}`;
}

/**
 * @template {keyof Get} Path
 * @param {Path} path
 * @param {Get[Path]["query"]} query
 * @param {AbortSignal} [signal]
 * @returns {Promise<Get[Path]["response"]>}
 */
export async function get(path, query, signal) {
  return (await request(apiUrl(path, query), { signal })).json();
}

/**
 * @template {keyof Post} Path
 * @param {Path} path
 * @param {Post[Path]["body"]} body
 * @returns {Promise<Post[Path]["response"]>}
 */
export async function post(path, body) {
  const token = session.csrfToken;
  const headers = { "Content-Type": "application/json", "X-CSRF-Token": token };
  try {
    return await (await request(path, { method: "POST", headers, body: JSON.stringify(body) })).json();
  } catch (error) {
    if (!(error instanceof ApiError && error.code === "FORBIDDEN")) throw error;
    // A console that was restarted has a new token. Another user's token is not taken over: the page still shows the old user.
    const fresh = await get("/api/session", {});
    if (fresh.csrfToken === token || fresh.principal !== session.principal) throw error;
    Object.assign(session, fresh);
    return post(path, body);
  }
}

/**
 * The events of a search or of following, in the groups in which they arrive.
 * @template {"/api/records/search" | "/api/records/follow"} Path
 * @param {Path} path
 * @param {Get[Path]["query"]} query
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<StreamEvent[]>}
 */
export async function* stream(path, query, signal) {
  const response = await request(apiUrl(path, query), { signal });
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  while (reader) {
    const { done, value } = await reader.read().catch(unreachable);
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop() ?? "";
    yield lines.filter(Boolean).map((line) => JSON.parse(line));
  }
}

/**
 * @param {string} url
 * @param {RequestInit} options
 */
async function request(url, options) {
  const response = await fetch(url, options).catch(unreachable);
  if (response.ok) return response;
  if (response.status === 401 && session.authenticated) sessionEvents.dispatchEvent(new Event("expired"));
  // A proxy in between answers in its own way.
  const fallback = { code: `HTTP ${response.status}`, message: response.statusText || "the request failed" };
  throw new ApiError(response.status, { ...fallback, ...(await response.json().catch(() => ({}))) });
}

/** @returns {never} */
function unreachable() {
  throw new ApiError(0, { code: "UNAVAILABLE", message: "the console is not responding" });
}
