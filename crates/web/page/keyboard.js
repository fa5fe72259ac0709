// The keyboard shortcuts of all pages.

import { openDialog } from "./dialog.js";
import { h } from "./dom.js";
import { facts } from "./widgets.js";

const KEYS = [
  ["1 … 9", "Go to the page at that position in the menu"],
  ["/", "Focus the search field"],
  ["↑ ↓", "Move through a list"],
  ["Enter", "Open the selected item, or enlarge a plot"],
  ["←", "Go back to the list or the parent"],
  ["← →", "Move the cursor of the focused plot"],
  ["Esc", "Close the dialog"],
  ["?", "Show this help"],
];

export const showShortcuts = () => openDialog({ title: "Keyboard shortcuts" }, facts(KEYS.map(([key, does]) => [h("kbd", null, key), does])));

/** @param {string} selector */
const visible = (selector) => [...document.querySelectorAll(selector)].flatMap((element) => (element instanceof HTMLElement && element.offsetParent ? [element] : []));

/** @param {KeyboardEvent} event */
export function handleShortcut(event) {
  const isTyping = event.target instanceof Element && event.target.closest("input:not([type=checkbox]), textarea, select, [role=menu], [role=application]");
  if (isTyping || document.querySelector("dialog[open]") || event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey) return;
  if (/^[1-9]$/.test(event.key)) {
    visible("#nav a")[Number(event.key) - 1]?.click();
  } else if (event.key === "/") {
    visible("main input[type=search]")[0]?.focus();
  } else if (event.key === "?") {
    showShortcuts();
  } else if (event.key === "ArrowDown" || event.key === "ArrowUp") {
    const rows = visible("main [data-row]");
    const at = rows.findIndex((row) => row === document.activeElement);
    const next = rows[event.key === "ArrowDown" ? at + 1 : at - 1];
    if (!next) return;
    next.focus();
  } else if (event.key === "ArrowLeft") {
    visible("main [data-parent]")[0]?.click();
  } else {
    return;
  }
  event.preventDefault();
}
