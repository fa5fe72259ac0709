// A button that opens a list of actions.

import { h } from "./dom.js";
import { icon } from "./icons.js";

/** @typedef {{label: string, icon?: string, danger?: boolean, disabled?: boolean, run: () => unknown}} Item */

/**
 * The list is outside the page, so that a refresh does not change it under the pointer.
 * @param {HTMLElement} opener
 * @param {string} label
 * @param {Item[]} items
 */
function open(opener, label, items) {
  const close = () => {
    list.hidePopover();
    opener.focus();
  };
  const entries = items.map((item) => h("button", {
    type: "button", role: "menuitem", class: item.danger ? "danger" : null, disabled: item.disabled,
    onclick: () => {
      close();
      item.run();
    },
  }, item.icon && icon(item.icon), item.label));
  const enabled = entries.filter((entry) => !entry.disabled);
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    const at = enabled.findIndex((entry) => entry === document.activeElement);
    const next = { ArrowDown: (at + 1) % enabled.length, ArrowUp: at - 1, Home: 0, End: -1 }[event.key];
    if (next !== undefined) enabled.at(next)?.focus();
    else if (event.key === "Escape" || event.key === "Tab") close();
    else return;
    event.preventDefault();
  };
  const list = h("div", { class: "menu", role: "menu", "aria-label": label, popover: "auto", onkeydown }, entries);
  list.addEventListener("toggle", () => list.matches(":popover-open") || list.remove());
  (opener.closest("dialog") ?? document.body).append(list);
  list.showPopover();
  const place = opener.getBoundingClientRect();
  const fitsBelow = place.bottom + list.offsetHeight + 8 < innerHeight;
  list.style.top = `${scrollY + Math.max(8, fitsBelow ? place.bottom + 4 : place.top - list.offsetHeight - 4)}px`;
  list.style.left = `${Math.max(8, place.right - list.offsetWidth)}px`;
  enabled[0]?.focus({ preventScroll: true });
}

/**
 * @param {string} label
 * @param {readonly (Item | null | false | undefined)[]} items
 * @param {{text?: string}} [options]
 */
export function menu(label, items, { text } = {}) {
  const present = items.flatMap((item) => (item ? [item] : []));
  return h("button", {
    type: "button", class: text ? null : "quiet small icon-only", "aria-haspopup": "menu", "aria-label": text ? null : label, disabled: present.length === 0,
    onclick: (/** @type {{currentTarget: HTMLElement}} */ event) => open(event.currentTarget, label, present),
  }, text, icon(text ? "chevron-down" : "more"));
}
