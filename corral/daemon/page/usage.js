// Plots of the recent usage of a VM or a host.

import { first, parseTime } from "./commands.js";
import { bytes, percent, serverNow } from "./format.js";
import { createPlot, plots } from "./plot.js";
import { refresh } from "./views.js";
import { emptyState, section, segmented } from "./widgets.js";

/** @typedef {import("./commands.js").Row} Row */

const MINUTE = 60_000;
const RANGES = [{ value: "15", title: "15 min" }, { value: "60", title: "1 h" }, { value: "360", title: "6 h" }, { value: "720", title: "12 h" }];
/** Hosts take a sample each minute by default, so reloading with every refresh would be wasted. */
const RELOAD_AFTER = 15_000;

let minutes = "60";

/** @param {number} value */
const perSecond = (value) => `${bytes(Math.round(value))}/s`;

/** @param {string} field A sample's total in KiB. @returns {(sample: Row) => number} */
const rateOf = (field) => (sample) => (sample[field] * 1024) / (Math.max(sample.corralinterval, 1) / 1000);

/**
 * @param {"listHostsUsageHistory" | "listVirtualMachinesUsageHistory"} command
 * @param {string} id
 * @returns {import("./views.js").View}
 */
export function usagePlots(command, id) {
  const cpu = createPlot({ title: "CPU", format: percent, max: 0.1 });
  const isHost = command === "listHostsUsageHistory";
  // A VM's samples have only its configured memory, which makes a flat line.
  const memory = isHost ? createPlot({ title: "Memory", format: bytes, scale: "bytes" }) : null;
  const network = createPlot({ title: "Network", format: perSecond, scale: "bytes" });
  const disk = isHost ? null : createPlot({ title: "Disk", format: perSecond, scale: "bytes" });
  let loaded = { to: 0, minutes, samples: /** @type {Row[]} */ ([]) };
  const choose = (/** @type {string} */ chosen) => {
    minutes = chosen;
    refresh();
  };
  return async () => {
    const [now, wanted] = [serverNow(), minutes];
    if (wanted !== loaded.minutes || now - loaded.to > RELOAD_AFTER) {
      const history = await first(command, { id, startdate: new Date(now - Number(wanted) * MINUTE).toISOString() });
      loaded = { to: now, minutes: wanted, samples: history?.stats ?? [] };
    }
    const { to, samples } = loaded;
    const head = { title: "Usage", actions: segmented("Time range", RANGES, minutes, choose) };
    if (samples.length < 2) {
      return section(head, emptyState({ icon: "gauge", title: "No usage history yet", text: "By default, hosts take a sample every minute. The setting vm.stats.interval changes this." }));
    }
    // A short history fills the plot, instead of being squeezed against its right edge.
    const from = Math.max(to - Number(wanted) * MINUTE, parseTime(samples[0].timestamp));
    const lines = (/** @type {Record<string, (sample: Row) => number>} */ values) => ({
      from, to, lines: Object.entries(values).map(([name, value]) => ({ name, points: samples.map((sample) => /** @type {[number, number]} */ ([parseTime(sample.timestamp), value(sample)])) })),
    });
    return section(head, plots(
      cpu(lines({ Used: (sample) => parseFloat(sample.cpuused) / 100 })),
      memory?.(lines({ Used: (sample) => sample.memorykbs * 1024 })),
      network(lines({ Received: rateOf("networkkbsread"), Sent: rateOf("networkkbswrite") })),
      disk?.(lines({ Read: rateOf("diskkbsread"), Written: rateOf("diskkbswrite") }))));
  };
}
