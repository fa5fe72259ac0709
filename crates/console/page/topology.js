// The diagram of the leader and the members that follow it.

import { h } from "./dom.js";
import { serverName } from "./ensemble.js";
import { count, counted, rate } from "./format.js";
import { icon } from "./icons.js";
import { downText, lagOf, roleBadge, serverHref } from "./parts.js";
import { loadOf } from "./series.js";
import { badge } from "./widgets.js";

/** @typedef {import("./ensemble.js").Member} Member */

/**
 * @param {import("./ensemble.js").Ensemble} ensemble
 * @param {import("./series.js").Series} recent
 */
export function topology({ members }, recent) {
  // A deposed leader can still report that role for a moment. The new one has the later epoch in its zxid.
  const [leader] = members.filter((member) => member.role === "leader").sort((a, b) => Number(b.lastZxid) - Number(a.lastZxid));

  /** @param {Member} member */
  const load = (member) => {
    if (member.state === "down") return downText(member);
    if (member.state === "unknown") return "Cannot be queried";
    return [h("span", null, h("b", null, count(member.connections)), member.connections === 1 ? " client" : " clients"),
      member.status && h("span", null, h("b", null, rate(loadOf([recent.of(member.id)]).requests)), " req/s")];
  };

  /** @param {Member} member */
  const box = (member) => h("a", {
    class: `member ${member === leader ? "member-leader" : `member-${member.state}`}`, href: serverHref(member.id), "data-row": true,
    style: { "--series": `var(--series-${members.indexOf(member) % 8})` },
  },
  h("span", { class: "member-name" }, icon(member === leader ? "crown" : "server"), h("b", null, serverName(member.id)), roleBadge(member)),
  h("span", { class: "hint" }, [member.address, member.isThis && "this server"].filter(Boolean).join(" · ")),
  h("span", { class: "member-load" }, load(member)));

  /** @param {Member} member */
  const branch = (member) => {
    /** @type {ReturnType<typeof lagOf>} */
    const link = member.state === "down" ? { text: "No link", tone: "bad" } : leader && lagOf(member);
    return h("li", { key: String(member.id), class: `tone-${link?.tone ?? "neutral"}` },
      h("span", { class: "link" }, link && badge(link.text, link.tone)), box(member));
  };

  const voters = members.filter((member) => member.votes);
  return h("div", { class: members.length > 1 ? "topology" : null },
    h("div", { class: "topology-root" }, leader ? box(leader) : h("div", { class: "member member-none" },
      h("span", { class: "member-name" }, icon("alert"), h("b", null, "No leader")),
      h("span", { class: "member-load" }, `${count(voters.filter((member) => member.state === "up").length)} of ${counted(voters.length, "voter")} up`))),
    h("ul", null, members.filter((member) => member !== leader).map(branch)));
}
