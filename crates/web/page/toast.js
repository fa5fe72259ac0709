// Short messages that disappear by themselves.

import { h } from "./dom.js";
import { icon } from "./icons.js";

/** Screen readers announce only changes to a region that is already in the page, so the frame inserts it at startup. */
export const toasts = h("div", { class: "toasts", role: "status" });

/**
 * @param {string} text
 * @param {"good" | "warn" | "bad" | "info" | "accent" | "neutral"} [tone]
 */
export function toast(text, tone = "good") {
  const isProblem = tone === "bad" || tone === "warn";
  const element = h("p", { class: `toast tone-${tone}` }, icon(isProblem ? "alert" : tone === "good" ? "check" : "info"), h("span", null, text));
  toasts.append(element);
  if (toasts.children.length > 3) toasts.firstChild?.remove();
  setTimeout(() => element.remove(), isProblem ? 12_000 : 5000);
}
