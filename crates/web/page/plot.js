// Line plots over time. All plots of a page share one cursor.

import { timeTicks, valueTicks } from "./axes.js";
import { openDialog } from "./dialog.js";
import { h, own, show } from "./dom.js";
import { timeOfDay } from "./format.js";
import { button } from "./widgets.js";

/** @typedef {readonly (number | null | undefined)[]} Point A time and a value. A missing value breaks the line. */
/** @typedef {{name: string, points: readonly Point[], color?: number}} Line */
/** @typedef {{from: number, to: number, lines: readonly Line[], marks?: readonly {time: number, label: string}[]}} Data */
/**
 * @typedef {object} Options
 * @property {string} title
 * @property {(value: number) => string} format
 * @property {string} [scale] "bytes" or "whole"; see `valueTicks`.
 * @property {number} [max] The axis reaches at least this value.
 * @property {boolean} [clipSpikes] Cuts off rare peaks that would flatten the rest. The enlarged plot shows them.
 * @property {string} [whenZero] A note for a plot whose values are all too small to measure.
 */

/** The size of the drawing in its own units. It is stretched to fit, so all text is HTML. */
const SIZE = 1000;
const COLORS = 8;

/** @type {number | null} */
let cursor = null;
/** @type {WeakMap<Element, () => void>} */
const cursorPainters = new WeakMap();

/** @param {number | null} time */
function moveCursor(time) {
  cursor = time;
  for (const plot of document.querySelectorAll(".plot")) cursorPainters.get(plot)?.();
}

/** @param {number} share */
const at = (share) => `${(share * 100).toFixed(2)}%`;

/** @type {(values: number[], share: number) => number} */
const quantile = (values, share) => Float64Array.from(values).sort()[Math.floor((values.length - 1) * share)] ?? 0;

/**
 * Keeps the points in the plot's range, and finds the longest pause that does not break the line.
 * @param {Data} data
 */
const prepare = ({ from, to, lines }) => lines.map((line, index) => {
  const points = line.points.map(([time, value]) => ({ time: Number(time), value: value ?? null })).filter(({ time }) => time >= from && time <= to);
  const pause = 3 * quantile(points.slice(1).map(({ time }, before) => time - points[before].time), 0.5);
  return { name: line.name, points, pause: pause || (to - from) / 20, style: { "--series": `var(--series-${(line.color ?? index) % COLORS})` } };
});

/** @typedef {ReturnType<typeof prepare>[number]} Prepared */

/**
 * Returns the outline of each unbroken part of a line, and the area below them.
 * @param {Prepared} line
 * @param {(time: number) => number} x
 * @param {(value: number) => number} y
 */
function trace({ points, pause }, x, y) {
  /** @type {string[][]} */
  const parts = [];
  points.forEach(({ time, value }, index) => {
    if (value === null) return;
    const before = points[index - 1];
    if (!before || before.value === null || time - before.time > pause) parts.push([]);
    parts[parts.length - 1].push(`${(x(time) * SIZE).toFixed(1)} ${(y(value) * SIZE).toFixed(0)}`);
  });
  return {
    // The short stroke makes a single point visible.
    outline: parts.map((part) => `M${part.join("L")}h.1`).join(""),
    area: parts.map((part) => `M${part[0].split(" ")[0]} ${SIZE}L${part.join("L")}V${SIZE}z`).join(""),
  };
}

/**
 * Returns the value at the point nearest to `time`, or null if the line has a gap there.
 * @param {Prepared} line
 * @param {number} time
 */
function valueAt({ points, pause }, time) {
  let nearest = points[0];
  for (const point of points) if (Math.abs(point.time - time) <= Math.abs(nearest.time - time)) nearest = point;
  return nearest && Math.abs(nearest.time - time) <= Math.max(pause, 5000) ? nearest.value : null;
}

/**
 * @param {Options} options
 * @param {(() => void) | null} enlarge Null if this is the enlarged plot.
 */
function createView({ title, format, scale, max = 0, clipSpikes, whenZero }, enlarge) {
  const element = h("figure", { class: enlarge ? "plot" : "plot plot-large" });
  const legend = h("ul", { class: "plot-legend" });
  const note = h("span", { class: "hint" });
  const hairline = h("i", { class: "plot-cursor", hidden: true });
  /** @type {Data} */
  let data = { from: 0, to: 1, lines: [] };
  /** @type {Prepared[]} */
  let lines = [];
  let peakNote = "";
  const x = (/** @type {number} */ time) => (time - data.from) / (data.to - data.from || 1);

  const paintCursor = () => {
    const time = cursor !== null && cursor >= data.from && cursor <= data.to ? cursor : null;
    hairline.hidden = time === null;
    hairline.style.left = at(x(time ?? data.to));
    const mark = time === null ? null : data.marks?.find((each) => Math.abs(x(each.time) - x(time)) < 0.02);
    show(note, mark ? `${timeOfDay(mark.time)} ${mark.label}` : time === null ? peakNote : timeOfDay(time));
    show(legend, lines.map((line) => {
      const value = valueAt(line, time ?? data.to);
      return h("li", { style: line.style }, `${line.name} `, h("b", null, value === null ? "–" : format(value)));
    }));
  };
  cursorPainters.set(element, paintCursor);

  /** @param {PointerEvent & {currentTarget: Element}} event */
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    moveCursor(data.from + ((event.clientX - box.left) / box.width) * (data.to - data.from));
  };
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (direction) moveCursor(Math.min(Math.max((cursor ?? data.to) + (direction * (data.to - data.from)) / 60, data.from), data.to));
    else if (event.key === "Enter") enlarge?.();
    else return;
    event.preventDefault();
  };
  const leave = () => moveCursor(null);

  /** @param {Data} next */
  const draw = (next) => {
    data = next;
    lines = prepare(data);
    const values = lines.flatMap(({ points }) => points.flatMap(({ value }) => (value === null ? [] : [value])));
    const peak = quantile(values, 1);
    const usual = clipSpikes && enlarge ? quantile(values, 0.97) : 0;
    const ticks = valueTicks(Math.max(max, usual > 0 && peak > 4 * usual ? 1.5 * usual : peak), enlarge ? 4 : 8, scale);
    const top = ticks[ticks.length - 1];
    peakNote = peak > top ? `peak ${format(peak)}` : "";
    const labels = ticks.map((tick) => (tick === 0 ? "0" : format(tick)));
    show(element,
      h("figcaption", null, h("span", { class: enlarge ? "plot-title" : "unseen" }, title), own(note),
        enlarge && button(`Enlarge ${title}`, enlarge, { icon: "expand", kind: "quiet", small: true, iconOnly: true })),
      h("div", {
        class: "plot-area", role: "img", tabindex: 0, onpointermove, onpointerleave: leave, onblur: leave, onkeydown, onclick: enlarge,
        "aria-label": `${title} from ${timeOfDay(data.from)} to ${timeOfDay(data.to)}. ${values.length > 0 ? `The peak is ${format(peak)}.` : "No data."}`,
        style: { "margin-left": `${Math.max(5, ...labels.map((label) => label.length)) + 1}ch` },
      },
      ticks.map((tick, index) => h("span", { class: "plot-y", style: { bottom: at(tick / top) } }, h("span", null, labels[index]))),
      timeTicks(data.from, data.to, enlarge || innerWidth < 760 ? 4 : 10).filter(({ time }) => x(time) < 0.94)
        .map(({ time, label }) => h("span", { class: "plot-x", style: { left: at(x(time)) } }, label)),
      data.marks?.filter(({ time }) => time >= data.from && time <= data.to)
        .map(({ time, label }) => h("b", { class: "plot-mark", title: `${timeOfDay(time)} ${label}`, style: { left: at(x(time)) } })),
      h("svg", { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none" }, lines.map((line) => {
        const { outline, area } = trace(line, x, (value) => 1 - Math.min(value / top, 1));
        return h("g", { style: line.style }, lines.length === 1 && h("path", { class: "area", d: area }), h("path", { d: outline }));
      })),
      values.length === 0 && h("p", { class: "plot-empty" }, "No data in this period"),
      whenZero !== undefined && values.length > 0 && peak === 0 && h("p", { class: "plot-empty" }, whenZero),
      own(hairline)),
      own(legend));
    paintCursor();
  };
  return { element, draw, data: () => data };
}

/**
 * Creates a plot. Returns a function that takes the current data and returns the plot for `show`.
 * @param {Options} options
 */
export function createPlot(options) {
  /** @type {ReturnType<typeof createView> | null} */
  let large = null;
  const small = createView(options, () => {
    large = createView(options, null);
    large.draw(small.data());
    openDialog({ title: options.title, wide: true, onClose: () => (large = null) }, own(large.element));
  });
  return (/** @type {Data} */ data) => {
    small.draw(data);
    large?.draw(data);
    return own(small.element);
  };
}

/** @param {...import("./dom.js").Child} children */
export const plots = (...children) => h("div", { class: "plots", key: "plots" }, children);
