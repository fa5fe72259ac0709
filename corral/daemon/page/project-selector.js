// The project selector in the top bar.

import { me } from "./commands.js";
import { h, show } from "./dom.js";
import { findProject, scope, seesOtherAccounts, selectProject } from "./scope.js";
import { isId } from "./views.js";

/** @typedef {import("./commands.js").Row} Row */

/** Names are unique only within a domain. @param {Row} project */
const labelOf = ({ name, domain, domainid, state }) => `${name}${domain && domainid !== me.domainId ? ` in ${domain}` : ""}${state === "Suspended" ? " (suspended)" : ""}`;

/** Reopens the page with the new selection. The page of a single resource gives way to its list, because the resource has another owner. */
function reopenPage() {
  const path = location.hash.split("/");
  const first = path.findIndex(isId);
  if (first > 0 && !["accounts", "hosts", "projects"].includes(path[1])) location.hash = path.slice(0, first).join("/");
  else window.dispatchEvent(new HashChangeEvent("hashchange"));
}

/** Adds the selector to the frame. It is hidden while the user has no project. */
export function startProjectSelector() {
  const select = h("select", { id: "project", onchange: () => selectProject(findProject(select.value)) });
  const selector = h("div", { class: "project-selector" }, h("label", { for: select.id }, "Project"), select);
  let shownId = scope.project?.id;
  scope.onChange = () => {
    const id = scope.project?.id;
    const projects = scope.projects.toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
    show(select,
      h("option", { value: "", key: "none" }, seesOtherAccounts() ? "None (show everything)" : `None (account ${me.account})`),
      projects.map((project) => h("option", { value: project.id, key: project.id }, labelOf(project))));
    if (select.value !== (id ?? "")) select.value = id ?? "";
    selector.hidden = projects.length === 0;
    selector.classList.toggle("has-project", Boolean(id));
    if (id === shownId) return;
    shownId = id;
    reopenPage();
  };
  scope.onChange();
  document.querySelector(".top-summary")?.after(selector);
}
