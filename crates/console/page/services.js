// Services, barriers and other groups of ephemeral znodes.

import { counted, serverNow, span } from "./format.js";
import { sessionHref } from "./parts.js";
import { clientMenu } from "./sessions.js";
import { ownerRow, showTilePage, whereIs } from "./tile-page.js";
import { hrefOf } from "./tree-path.js";
import { badge, tile } from "./widgets.js";

/** @typedef {{path: string, kind: keyof typeof KINDS, length: number, members: import("./tile-page.js").Owner[]}} Group */

const KINDS = { service: "Service", "closed-barrier": "Barrier, waiting for more members", "open-barrier": "Barrier, all members have arrived", group: "Group" };

/**
 * If the server finds no address in JSON data, it sends the start of that data, which does not tell the members apart.
 * @param {import("./tile-page.js").Owner} member
 */
const nameOf = ({ about, node }) => (about && !about.startsWith("{") ? about : node);

/**
 * @param {Group[]} groups
 * @param {import("./tile-page.js").Lister} list
 * @param {() => unknown} refresh
 */
const draw = (groups, list, refresh) => groups.sort((a, b) => a.path.localeCompare(b.path)).map(({ path, kind, length, members }) => tile({
  key: path, title: path, href: hrefOf(path), icon: kind === "service" ? "services" : "users", tone: "accent", subtitle: KINDS[kind],
  badge: badge(counted(length, kind === "service" ? "instance" : "member"), "good"),
}, list(path, members.map((member) => ownerRow({
  key: member.node, name: nameOf(member), href: sessionHref(member.session),
  detail: whereIs(member), aside: ["for", span(serverNow() - member.since)],
  actions: clientMenu({ id: member.session, address: member.address }, refresh),
})), length)));

/** @param {HTMLElement} main */
export const showServices = (main) => showTilePage(main, {
  title: "Services", subtitle: "Service instances, barriers and other groups of ephemeral znodes.", route: "groups", draw,
  empty: { icon: "services", title: "No services are registered", text: "This page lists the znodes that have ephemeral children, except locks and the root." },
});
