// Shows how two versions of data or of an ACL differ: the changed lines, and within them the changed characters.

import { h } from "./dom.js";
import { counted } from "./format.js";
import { bytesOf, dump, isSameData, kindOf } from "./tree-data.js";
import { indent, isOneLineJson } from "./tree-json.js";

/**
 * @typedef {import("./dom.js").Child} Child
 * @typedef {import("./tree-path.js").AclEntry} AclEntry
 * @typedef {import("./tree-path.js").Data} Data
 * @typedef {{same: string[]} | {gone: string[], added: string[]}} Run
 */

/** The largest tables that are searched for common lines, and for common words of two lines. */
const LINE_CELLS_MAX = 4_000_000;
const WORD_CELLS_MAX = 40_000;
const CONTEXT_LINES = 3;
const LINES_SHOWN_MAX = 1000;
/** Longer unchanged text within a line is abbreviated. */
const UNCHANGED_SHOWN_MAX = 400;

/**
 * Returns the number of equal items at the start of two lists, and the number at the end of the rest.
 * @param {string[]} a
 * @param {string[]} b
 */
function commonEnds(a, b) {
  const most = Math.min(a.length, b.length);
  let [start, end] = [0, 0];
  while (start < most && a[start] === b[start]) start += 1;
  while (start + end < most && a[a.length - 1 - end] === b[b.length - 1 - end]) end += 1;
  return [start, end];
}

/**
 * Splits two lists into alternating runs of common and of differing items. If more than `cellsMax` comparisons are needed, only the
 * ends are matched.
 * @param {string[]} before
 * @param {string[]} after
 * @param {number} cellsMax
 */
function align(before, after, cellsMax) {
  const [start, end] = commonEnds(before, after);
  const [a, b] = [before.slice(start, before.length - end), after.slice(start, after.length - end)];
  /** @type {Run[]} */
  const runs = [{ same: before.slice(0, start) }];
  let [i, j, fromI, fromJ] = [0, 0, 0, 0];
  if (a.length * b.length <= cellsMax) {
    // The length of the longest common subsequence after each pair of positions.
    const width = b.length + 1;
    const longest = new Uint32Array((a.length + 1) * width);
    for (let x = a.length - 1; x >= 0; x -= 1) {
      for (let y = b.length - 1; y >= 0; y -= 1) {
        const at = x * width + y;
        longest[at] = a[x] === b[y] ? longest[at + width + 1] + 1 : Math.max(longest[at + width], longest[at + 1]);
      }
    }
    while (i < a.length && j < b.length) {
      if (a[i] === b[j]) {
        runs.push({ gone: a.slice(fromI, i), added: b.slice(fromJ, j) });
        fromI = i;
        while (i < a.length && a[i] === b[j]) [i, j] = [i + 1, j + 1];
        runs.push({ same: a.slice(fromI, i) });
        [fromI, fromJ] = [i, j];
      } else if (longest[(i + 1) * width + j] >= longest[i * width + j + 1]) i += 1;
      else j += 1;
    }
  }
  runs.push({ gone: a.slice(fromI), added: b.slice(fromJ) }, { same: before.slice(before.length - end) });
  return runs;
}

/** @param {string} text */
function abbreviated(text) {
  const half = UNCHANGED_SHOWN_MAX / 2;
  return text.length > UNCHANGED_SHOWN_MAX ? [text.slice(0, half), h("span", { class: "skipped" }, " … "), text.slice(-half)] : text;
}

/**
 * Returns the content of a line and of its replacement, with the differing characters marked. Whole words are matched first, so that
 * letters which unrelated words happen to share are not. Lines that share no word are not marked at all, unless they are single words.
 * @param {string} before
 * @param {string} after
 */
function marked(before, after) {
  const [a, b] = [before, after].map((line) => line.match(/[\p{L}\p{N}]+|[^]/gu) ?? []);
  /** @type {[Child[], Child[]]} */
  const sides = [[], []];
  const runs = align(a, b, WORD_CELLS_MAX);
  const isRelated = runs.some((run) => "same" in run && run.same.join("").trim() !== "");
  if (!isRelated && /\S\s+\S/.test(`${before.trim()}${after.trim()}`)) return [before, after];
  for (const run of runs) {
    if ("same" in run) {
      sides.forEach((side) => side.push(abbreviated(run.same.join(""))));
      continue;
    }
    const letters = [[...run.gone.join("")], [...run.added.join("")]];
    const [start, end] = commonEnds(letters[0], letters[1]);
    letters.forEach((text, index) => {
      const [head, changed, tail] = [text.slice(0, start), text.slice(start, text.length - end), text.slice(text.length - end)];
      const mark = changed.length > 0 ? h("mark", null, changed.join("").replaceAll("\r", "␍")) : null;
      sides[index].push(abbreviated(head.join("")), mark, abbreviated(tail.join("")));
    });
  }
  return sides;
}

/**
 * @param {string} before
 * @param {string} after
 */
function textDiff(before, after) {
  /** @type {HTMLElement[]} */
  const lines = [];
  let omitted = 0;
  /** @type {(kind: string, content: Child) => void} */
  const add = (kind, content) => {
    const spoken = kind === "removed" || kind === "added" ? h("span", { class: "unseen" }, `${kind}: `) : null;
    if (lines.length < LINES_SHOWN_MAX) lines.push(h("div", { class: kind }, spoken, content));
    else omitted += 1;
  };
  const endsAlike = before.endsWith("\n") && after.endsWith("\n");
  const [a, b] = [before, after].map((text) => (text === "" ? [] : (endsAlike ? text.slice(0, -1) : text).split("\n")));
  align(a, b, LINE_CELLS_MAX).forEach((run, index, runs) => {
    if ("same" in run) {
      const head = index === 0 ? 0 : CONTEXT_LINES;
      const tail = index === runs.length - 1 ? 0 : CONTEXT_LINES;
      const skipped = run.same.length - head - tail;
      run.same.forEach((line, at) => {
        if (skipped < 2 || at < head || at >= head + skipped) add("same", abbreviated(line));
        else if (at === head) add("skipped", counted(skipped, "unchanged line"));
      });
      return;
    }
    const paired = Math.min(run.gone.length, run.added.length, LINES_SHOWN_MAX - lines.length);
    const pairs = run.gone.slice(0, paired).map((line, at) => marked(line, run.added[at]));
    run.gone.forEach((line, at) => add("removed", pairs[at]?.[0] ?? line));
    run.added.forEach((line, at) => add("added", pairs[at]?.[1] ?? line));
  });
  if (omitted > 0) lines.push(h("div", { class: "skipped" }, `${counted(omitted, "more line is", "more lines are")} not shown`));
  return h("div", { class: "znode-diff", tabindex: 0, role: "group", "aria-label": "Changes" }, lines);
}

/** @param {Data} data */
function readable(data) {
  if (kindOf(data) === "binary") return dump(bytesOf(data) ?? new Uint8Array());
  const text = data.data ?? "";
  return isOneLineJson(text) ? indent(text) : text;
}

/**
 * Compares two versions of data. JSON on one line is compared in its indented form, and binary data as a hexadecimal dump.
 * @param {Data} before
 * @param {Data} after
 */
export function dataDiff(before, after) {
  if (isSameData(before, after)) return h("p", { class: "hint" }, "No changes.");
  const [a, b] = [readable(before), readable(after)];
  if (a !== b) return textDiff(a, b);
  if (a === "") return h("p", { class: "hint" }, `The data changes from ${kindOf(before)} to ${kindOf(after)}.`);
  return h("p", { class: "hint" }, kindOf(after) === "binary" ? "The data differs only after the part that can be shown." : "Only whitespace changes.");
}

/** @param {AclEntry[]} acl */
export const aclText = (acl) => acl.map(({ scheme, id, perms }) => `${scheme}:${id}:${perms}`).join("\n");

/**
 * @param {AclEntry[]} before
 * @param {AclEntry[]} after
 */
export function aclDiff(before, after) {
  const [a, b] = [aclText(before), aclText(after)];
  return a === b ? h("p", { class: "hint" }, "The users and permissions are the same. A password may differ.") : textDiff(a, b);
}
