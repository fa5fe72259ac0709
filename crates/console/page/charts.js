// The plots of the overview and of a server's page, with their time range.

import { live } from "./api.js";
import { describeElection } from "./elections.js";
import { serverName } from "./ensemble.js";
import { bytes, compact, count, milliseconds, percent, rate } from "./format.js";
import { POLL } from "./parts.js";
import { createPlot, plots } from "./plot.js";
import { createSeries, smoothed } from "./series.js";
import { section, segmented } from "./widgets.js";

/** @typedef {(sample: import("./series.js").Sample) => number | null | undefined} Value */
/** @typedef {import("./plot.js").Options & {lines: Record<string, Value>, only?: "overview" | "server"}} Chart */

const RANGES = [{ value: 600, title: "10 min" }, { value: 3600, title: "1 h" }, { value: 21_600, title: "6 h" }, { value: 86_400, title: "24 h" }];
const SHORTEST = RANGES[0].value;

const perSecond = (/** @type {number} */ value) => (value < 1000 ? rate(value) : compact(value));

/** @type {(title: string, field: "readLatency" | "writeLatency" | "syncLatency") => Chart} */
const latency = (title, field) => ({
  title, format: milliseconds, clipSpikes: true, whenZero: "Below 1 ms throughout",
  lines: { Average: (sample) => sample[field]?.averageMs, p99: (sample) => sample[field]?.p99Ms },
});

/** @type {Chart[]} A server's page draws all lines of a chart. The overview draws the first one, for each server. */
const CHARTS = [
  { title: "Reads per second", only: "overview", format: perSecond, lines: { Reads: (sample) => sample.reads } },
  { title: "Writes per second", only: "overview", format: perSecond, lines: { Writes: (sample) => sample.writes } },
  { title: "Requests per second", only: "server", format: perSecond, lines: { Reads: (sample) => sample.reads, Writes: (sample) => sample.writes } },
  { title: "Connected clients", format: count, scale: "whole", lines: { Clients: (sample) => sample.connections } },
  { title: "Watches", only: "server", format: compact, scale: "whole", lines: { Watches: (sample) => sample.watches } },
  latency("Read latency", "readLatency"),
  latency("Write latency", "writeLatency"),
  latency("Log fsync time", "syncLatency"),
  { title: "Outstanding writes", format: count, scale: "whole", lines: { Writes: (sample) => sample.outstanding } },
  { title: "CPU (of one core)", format: percent, lines: { CPU: (sample) => sample.cpu } },
  { title: "Memory", format: bytes, scale: "bytes", lines: { Resident: (sample) => sample.memoryBytes } },
];

/** The selected range in seconds. It is kept when the user goes to another page. */
let range = SHORTEST;

/**
 * Starts polling the statistics of one server or of all, and calls `onChange` when there is something new to draw.
 * @param {number | "all"} server
 * @param {() => void} onChange
 */
export function openCharts(server, onChange) {
  const recent = createSeries(server, SHORTEST);
  const seriesFor = () => (range === SHORTEST ? recent : createSeries(server, range));
  let series = seriesFor();
  const charts = CHARTS.filter(({ only }) => !only || (only === "overview") === (server === "all"))
    .map((chart) => ({ lines: Object.entries(chart.lines), plot: createPlot(chart) }));
  const stop = live(POLL, async () => {
    await Promise.all([...new Set([recent, series])].map((each) => each.load()));
    onChange();
  });

  /** @param {number} next */
  const select = (next) => {
    range = next;
    series = seriesFor();
    onChange();
    stop.again();
  };

  /** @param {import("./ensemble.js").Ensemble} ensemble */
  const draw = ({ members, elections, server: { time } }) => {
    const to = Math.max(time, ...members.map(({ id }) => series.of(id).at(-1)?.time ?? 0));
    const first = Math.min(to - 60_000, ...members.map(({ id }) => series.of(id)[0]?.time ?? to));
    // The default range shrinks to the existing history, so that the plots of a new server are not nearly empty.
    const from = Math.max(to - range * 1000, range === SHORTEST ? first : 0);
    const marks = elections.map((election) => ({ time: election.time, label: describeElection(election).what }));
    const samples = new Map(members.map(({ id }) => [id, smoothed(series.of(id))]));
    /** @type {(id: number, value: Value) => import("./plot.js").Point[]} */
    const points = (id, value) => (samples.get(id) ?? []).map((sample) => [sample.time, value(sample)]);
    const subject = server === "all" && members.length === 1 ? members[0].id : server;
    return section({
      title: "Activity",
      hint: `${subject === "all" ? "Latencies are averages. " : ""}${elections.length > 0 ? "Dashed lines mark elections. " : ""}Click a plot to enlarge it.`,
      actions: segmented("Time range", RANGES, range, select),
    }, plots(charts.map(({ lines, plot }) => plot({
      from, to, marks,
      lines: subject === "all" ? members.map(({ id }) => ({ name: serverName(id), points: points(id, lines[0][1]) }))
        : lines.map(([name, value]) => ({ name, points: points(subject, value) })),
    }))));
  };
  return { draw, recent, stop };
}
