// The usage of the whole cloud on the overview: totals, plots and storage.

import { get } from "./api.js";
import { connection } from "./commands.js";
import { h } from "./dom.js";
import { bytes, count, counted, percent, serverNow } from "./format.js";
import { mib, stateOf } from "./labels.js";
import { createPlot, plots } from "./plot.js";
import { RELOAD_AFTER, noHistory, timeRange, usageHeading } from "./usage.js";
import { refresh } from "./views.js";
import { card, meter, named, section } from "./widgets.js";

/** @typedef {import("./commands.js").Row} Row */

const POOLS_MAX = 5;

/**
 * Returns a function that gives the last result of `load` at once, and reloads it in the background. A host that hangs
 * delays its measurements for seconds, which must not hold up the page.
 * @param {(key: number) => Promise<Row>} load
 * @param {number} maxAge In milliseconds.
 */
function inBackground(load, maxAge) {
  /** @type {Row | undefined} */
  let result;
  let [loadedAt, loadedKey, isLoading] = [0, 0, false];
  return (key = 0) => {
    if (!isLoading && (key !== loadedKey || Date.now() - loadedAt > maxAge)) {
      [loadedAt, loadedKey, isLoading] = [Date.now(), key, true];
      // The page's own requests report a server that fails.
      load(key).catch(() => undefined).then((loaded) => {
        [result, isLoading] = [loaded, false];
        refresh();
      });
    }
    return result;
  };
}

/** Returns a function that gives the response of the route `usage`, once it has arrived. */
export const currentUsage = () => inBackground(() => get("usage"), 5000);

/** @param {Row} hosts The summary's totals. @param {Row | undefined} usage @returns {import("./widgets.js").Figure[]} */
export function usageFigures({ up, room, allocated, cpus, allocatedCpus }, usage) {
  const measured = usage?.measuredHosts ? usage : undefined;
  const gap = measured && measured.measuredHosts < up ? ` on ${count(measured.measuredHosts)} of ${counted(up, "host")}` : "";
  /** @type {(share: number | undefined, amount: string | undefined, allocation: string) => Omit<import("./widgets.js").Figure, "label">} */
  const figure = (share, amount, allocation) => ({
    value: percent(share), share, detail: [amount && [amount, gap, h("br")], `${allocation} allocated`],
  });
  return [
    { label: "CPU usage", icon: "cpu", ...figure(measured && measured.busyCpus / measured.cpus, measured && `of ${counted(measured.cpus, "CPU")}`, `${count(allocatedCpus)} of ${counted(cpus, "CPU")}`) },
    { label: "Memory usage", icon: "memory", ...figure(measured && measured.usedMemoryMib / measured.memoryMib, measured && `of ${mib(measured.memoryMib)}`, percent(room.memoryMib ? allocated.memoryMib / room.memoryMib : 0)) },
  ];
}

/** Returns a function that draws the plots of the hosts' total usage. */
export function cloudPlots() {
  const [cpu, memory] = [createPlot({ title: "CPU", format: percent, max: 0.1 }), createPlot({ title: "Memory", format: bytes, scale: "bytes" })];
  const history = inBackground((minutes) => get("usage-history", { minutes }), RELOAD_AFTER);
  return () => {
    /** @type {Row[] | undefined} */
    const points = history(timeRange.minutes)?.points;
    if (points && points.length < 2) return section(usageHeading(), noHistory());
    const [from, to] = [points?.[0].time ?? serverNow() - timeRange.minutes * 60_000, points?.at(-1)?.time ?? serverNow()];
    const line = (/** @type {(point: Row) => number} */ value) => ({ from, to, lines: [{ name: "Used", points: points?.map((point) => [point.time, value(point)]) ?? [] }] });
    return section(usageHeading(), plots(cpu(line((point) => point.cpuShare)), memory(line((point) => point.usedMemoryMib * 2 ** 20))));
  };
}

/** @param {string} key @param {import("./dom.js").Child} name @param {Row} space */
function spaceRow(key, name, { capacityMib, allocatedMib, fileSystemMib, usedMib }) {
  const allocated = capacityMib ? meter(allocatedMib / capacityMib, `${mib(allocatedMib)} of ${mib(capacityMib)} allocated`) : `${mib(allocatedMib)} allocated`;
  return h("li", { key }, name,
    h("span", { class: "space" }, fileSystemMib ? meter(usedMib / fileSystemMib, `${mib(usedMib)} of ${mib(fileSystemMib)} used`) : null, allocated));
}

/** @param {Row | undefined} usage */
export function storageCard(usage) {
  /** @type {Row[]} */
  const pools = usage?.pools.toSorted((/** @type {Row} */ a, /** @type {Row} */ b) => Number(b.presence === "silent") - Number(a.presence === "silent")) ?? [];
  const state = (/** @type {Row} */ { presence }) => stateOf(connection.isStale ? "Unknown" : presence === "up" ? "Up" : "Down");
  const poolRow = (/** @type {Row} */ pool) => spaceRow(pool.id, named(pool.name, { detail: pool.presence ? ["Storage host ", state(pool)] : "Ceph pool" }), pool.space);
  return card({ title: "Storage", actions: h("a", { href: "#/storage/pools" }, pools.length > POOLS_MAX ? `All ${count(pools.length)} pools` : "All pools") },
    usage && h("ul", { class: "rows", "aria-label": "Storage" },
      pools.slice(0, POOLS_MAX).map(poolRow), spaceRow("local", named("Local disks", { detail: "On the hosts that are up" }), usage.localDisks)));
}
