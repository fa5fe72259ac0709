// Requests to the server, and polling.

import { clocks } from "./format.js";

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

const LOGIN = "login";
/** The Date header has whole seconds and arrives late, so smaller differences between the clocks are ignored. */
const CLOCKS_DIFFER = 3000;
const TIMEOUT = 30_000;
const POLL_TIMEOUT = 10_000;

/** The API's URL, relative to the page. */
export const settings = { base: "/api/v1/" };

/** The server's error response. */
export class Refused extends Error {
  /**
   * @param {number} status
   * @param {{error?: string, code?: string}} body
   */
  constructor(status, { error, code }) {
    super(error ?? `The server returned HTTP status ${status}.`);
    this.status = status;
    this.code = code;
  }
}

/** A request that got no response. */
export class Unanswered extends Error {}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));
/**
 * Returns the HTTP status of an error, or undefined if the server did not answer.
 * @param {unknown} error
 */
export const statusOf = (error) => (error instanceof Refused ? error.status : undefined);

/** This tab's Authorization header. It is sent with every request, and forgotten when the tab is closed. */
export const login = {
  get: () => sessionStorage.getItem(LOGIN),
  set: (/** @type {string} */ header) => sessionStorage.setItem(LOGIN, header),
  forget: () => sessionStorage.removeItem(LOGIN),
};

/**
 * Encodes text for a header, which has one character per byte.
 * @param {string} text
 */
const asBytes = (text) => String.fromCharCode(...new TextEncoder().encode(text));

/**
 * Sends a request and returns its successful response.
 * @param {string} method
 * @param {string} path
 * @param {{parameters?: Query | null, body?: unknown, timeout?: number}} options
 */
export async function send(method, path, { parameters, body, timeout = TIMEOUT }) {
  const query = new URLSearchParams(Object.entries(parameters ?? {})
    .filter(([, value]) => value !== null && value !== undefined && value !== "").map(([name, value]) => [name, String(value)]));
  const headers = new Headers();
  const authorization = login.get();
  if (authorization) headers.set("Authorization", asBytes(authorization));
  if (body) headers.set("Content-Type", "application/json");
  const response = await fetch(`${settings.base}${path}${query.size ? `?${query}` : ""}`, {
    method, headers, body: body ? JSON.stringify(body) : null, signal: AbortSignal.timeout(timeout),
  }).catch((cause) => {
    throw new Unanswered(method === "GET" ? "The server did not respond." : "The server did not respond. Check whether the change took effect.", { cause });
  });
  const ahead = Date.parse(response.headers.get("Date") ?? "") - Date.now();
  clocks.ahead = Math.abs(ahead) > CLOCKS_DIFFER ? ahead : 0;
  if (!response.ok) throw new Refused(response.status, await response.json().catch(() => ({})));
  return response;
}

/**
 * @param {Promise<Response>} request
 * @returns {Promise<any>}
 */
async function json(request) {
  const text = await (await request).text().catch((cause) => {
    throw new Unanswered("The server's response was cut off.", { cause });
  });
  return text === "" ? {} : JSON.parse(text);
}

/** @type {(path: string, parameters?: Query | null) => Promise<any>} */
export const get = (path, parameters) => json(send("GET", path, { parameters }));
/** @type {(path: string, body?: unknown) => Promise<any>} */
export const post = (path, body) => json(send("POST", path, { body }));
/** @type {(path: string, body?: unknown) => Promise<any>} */
export const put = (path, body) => json(send("PUT", path, { body }));
/** @type {(path: string, parameters?: Query | null) => Promise<any>} */
export const remove = (path, parameters) => json(send("DELETE", path, { parameters }));

/** @type {Map<object, unknown>} The error of each poll whose last round failed. */
const failures = new Map();

/**
 * Set by the frame. `trouble` gets the error of a failing poll, or null, and the time of the last successful round.
 * @type {{trouble?: (error: unknown, since: number | null) => void}}
 */
export const listener = {};
/** @type {number | null} */
let lastSuccess = null;

/**
 * @param {object} poll
 * @param {unknown} error
 */
function report(poll, error) {
  if (error === null) failures.delete(poll);
  else failures.set(poll, error);
  const errors = [...failures.values()];
  listener.trouble?.(errors.find((each) => each instanceof Unanswered) ?? errors[0] ?? null, lastSuccess);
}

/**
 * Calls `work` now, and again `interval` milliseconds after each round, while the tab is visible. Returns a function that stops the
 * polling; its `again` starts the next round at once.
 * @param {number} interval
 * @param {() => unknown} work
 */
export function live(interval, work) {
  let timer = 0;
  let ended = false;
  let running = false;
  let wanted = false;
  const turn = async () => {
    if (ended || document.hidden) return;
    if (running) {
      wanted = true;
      return;
    }
    clearTimeout(timer);
    running = true;
    wanted = false;
    // A frozen server must not look healthy until the request times out.
    const late = setTimeout(() => ended || report(turn, new Unanswered()), POLL_TIMEOUT);
    let failure = null;
    try {
      await work();
      lastSuccess = Date.now() + clocks.ahead;
    } catch (error) {
      failure = error;
      if (!(error instanceof Refused || error instanceof Unanswered)) reportError(error);
    }
    clearTimeout(late);
    running = false;
    if (ended) return;
    report(turn, failure);
    timer = setTimeout(turn, wanted ? 0 : interval);
  };
  document.addEventListener("visibilitychange", turn);
  turn();
  const end = () => {
    ended = true;
    clearTimeout(timer);
    document.removeEventListener("visibilitychange", turn);
    report(turn, null);
  };
  end.again = turn;
  return end;
}
