// Links, labels and notices that several of Zabra's pages share.

import { h } from "./dom.js";
import { serverName } from "./ensemble.js";
import { count, timeOfDay } from "./format.js";
import { hrefOf } from "./tree-path.js";
import { badge, notice } from "./widgets.js";

/** @typedef {import("./ensemble.js").Member} Member */
/** @typedef {import("./widgets.js").Tone} Tone */

/** The pause between polls, in milliseconds. */
export const POLL = 2000;
/** Members are not sampled at the same instant, so a lag of fewer transactions is only noise. */
const IN_SYNC = 1000;
/** @type {Record<import("./ensemble.js").Problem["severity"], Tone>} */
const SEVERITY_TONES = { error: "bad", warning: "warn", notice: "info" };

/** @param {number} id */
export const serverHref = (id) => `#/servers/${id}`;
/** @param {string} id */
export const sessionHref = (id) => `#/sessions/${id}`;
/** @param {number | null} id */
export const serverLink = (id) => (id === null ? "–" : h("a", { href: serverHref(id) }, serverName(id)));
/** @type {(path: string, text?: string) => HTMLElement} */
export const pathLink = (path, text = path) => h("a", { class: "mono", href: hrefOf(path) }, text);

/**
 * Returns the identities that a client has logged in with. The server adds `super` to a super user's own identity.
 * @param {string[]} identities
 */
export function loginsOf(identities) {
  const logins = identities.filter((identity) => !identity.startsWith("ip:"));
  const own = logins.filter((identity) => !/^super(:|$)/.test(identity));
  return own.length > 0 ? own : logins;
}

/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);
/** @param {string} text */
export const sentence = (text) => `${capitalized(text).replace(/\.$/, "")}.`;

/** @param {Member} member */
export function roleBadge({ state, role }) {
  if (state === "down") return badge("Down", "bad");
  if (role === null) return badge("Unknown");
  if (role === "looking") return badge("No leader", "warn");
  return badge(capitalized(role), role === "read-only" ? "warn" : role === "leader" || role === "standalone" ? "accent" : "neutral");
}

/** @param {Member} member */
export const downText = ({ downSince }) => (downSince === null ? "Down" : `Down since ${timeOfDay(downSince)}`);

/**
 * Describes how far a member lags behind the leader.
 * @param {Member} member
 * @returns {{text: string, tone: Tone} | null} Null unless the member follows a leader.
 */
export function lagOf({ role, behind }) {
  if (behind === null || (role !== "follower" && role !== "observer")) return null;
  return behind < IN_SYNC ? { text: "In sync", tone: "good" } : { text: `${count(behind)} behind`, tone: "warn" };
}

/** @param {import("./ensemble.js").Problem[]} problems */
export const problemList = (problems) => problems.length > 0 && h("div", { class: "stack", id: "problems", key: "problems" },
  problems.map(({ severity, what, advice }) => notice(SEVERITY_TONES[severity], what, advice)));

/** Sessions are replicated and connections are not, so a running client of a member that does not report looks as if it had gone. */
export const MAY_BE_CONNECTED = "A client marked “No known connection” may be connected there.";

/**
 * Names the members whose data a page lacks.
 * @param {import("./ensemble.js").Source[]} sources
 * @param {string} [effect] What the gap means for this page.
 */
export function missingSources(sources, effect = "") {
  const lines = sources.flatMap(({ server, missingBecause }) => (missingBecause ? [`${serverName(server)} is not included: ${missingBecause.replace(/\.$/, "")}.`] : []));
  return lines.length > 0 && h("div", { key: "missing" }, notice("warn", "Incomplete data.", [...lines, effect].join(" ").trim()));
}

/**
 * Returns the lock in which a semaphore's waiters queue. Curator and kazoo keep it next to the leases.
 * @param {import("./locks.js").Queue} queue
 * @param {Map<string, import("./locks.js").Queue>} byPath
 */
export function waitingRoomOf({ kind, path }, byPath) {
  if (kind !== "semaphore") return undefined;
  return byPath.get(path.endsWith("/leases") ? path.replace(/leases$/, "locks") : "") ?? byPath.get(`${path}-__lock__`);
}
