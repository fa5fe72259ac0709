// A searchable page with a tile for each znode that has ephemeral children, and the list of clients in such a tile.

import { get, live } from "./api.js";
import { h, show } from "./dom.js";
import { serverName } from "./ensemble.js";
import { count } from "./format.js";
import { MAY_BE_CONNECTED, POLL, missingSources } from "./parts.js";
import { button, emptyState, named, pageHeader, searchField, tiles } from "./widgets.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {{node: string, session: string, address: string | null, server: number | null, since: number, about: string | null}} Owner An ephemeral znode and its client. */
/** @typedef {(path: string, rows: Child[], total: number) => Child} Lister Draws a tile's rows. A long list is collapsed at first. */

const SHOWN = 5;

/** @param {Owner} owner */
export const whereIs = ({ address, server }) => (address ? `${address}${server ? ` on ${serverName(server).toLowerCase()}` : ""}` : "No known connection");

/** @param {{key: string, mark?: Child, name: string, href: string, detail: string, aside: [string, string], actions: Child}} row */
export const ownerRow = ({ key, mark, name, href, detail, aside, actions }) => h("li", { key, title: name },
  mark, named(name, { href, detail }), h("span", { class: "hint owner-aside" }, aside[0], " ", h("span", null, aside[1])), actions);

/**
 * @param {HTMLElement} main
 * @param {object} page
 * @param {string} page.title
 * @param {string} page.subtitle
 * @param {"queues" | "groups"} page.route The API route, whose response has a list of the same name.
 * @param {Parameters<typeof emptyState>[0]} page.empty
 * @param {(found: any[], list: Lister, refresh: () => unknown) => Child} page.draw Returns the tiles.
 */
export function showTilePage(main, { title, subtitle, route, empty, draw }) {
  let text = "";
  /** @type {Set<string>} */
  const expanded = new Set();
  const search = searchField("Search by path", (typed) => {
    text = typed;
    poll.again();
  });

  /** @type {Lister} */
  const list = (path, rows, total) => {
    const isExpanded = expanded.has(path);
    const toggle = () => {
      if (!expanded.delete(path)) expanded.add(path);
      poll.again();
    };
    return [
      h("ol", { class: "owners" }, isExpanded ? rows : rows.slice(0, SHOWN)),
      isExpanded && total > rows.length && h("p", { class: "hint", key: "more" }, `${count(total - rows.length)} more are not shown.`),
      rows.length > SHOWN && button(isExpanded ? "Show fewer" : `Show ${count(rows.length - SHOWN)} more`, toggle, { kind: "quiet", small: true }),
    ];
  };

  const poll = live(POLL, async () => {
    const { total, sources, [route]: found } = await get(route, { text, server: "all" });
    const cut = found.length < total ? ` These are the largest ${count(found.length)} of ${count(total)}; search to find the others.` : "";
    show(main,
      pageHeader({ title, subtitle: subtitle + cut, actions: search }),
      missingSources(sources, MAY_BE_CONNECTED),
      found.length > 0 ? h("div", { class: "owner-tiles", key: "found" }, tiles(draw(found, list, poll.again)))
        : emptyState(text ? { icon: "search", title: "No path matches the search" } : empty));
  });
  return poll;
}
