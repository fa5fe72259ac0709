// Chooses the ticks of a plot's axes.

const MINUTE = 60_000;
const TIME_STEPS = [1 / 6, 0.5, 1, 2, 3, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440].map((minutes) => Math.round(minutes * MINUTE));
const withSeconds = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const withMinutes = new Intl.DateTimeFormat("en-GB", { timeStyle: "short" });

/**
 * Returns round values from 0 to at least `highest`, in at most `steps` steps.
 * @param {number} highest
 * @param {number} steps
 * @param {string} [scale] "bytes" for powers of two, or "whole" for integers.
 */
export function valueTicks(highest, steps, scale) {
  const least = (highest > 0 ? highest : 1) / steps;
  const power = 10 ** Math.floor(Math.log10(least));
  const round = scale === "bytes" ? 2 ** Math.ceil(Math.log2(least)) : power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  const step = scale ? Math.max(round, 1) : round;
  return Array.from({ length: Math.ceil((least * steps) / step - 1e-9) + 1 }, (_, index) => index * step);
}

/**
 * Returns at most `most` round local times between `from` and `to`, with their labels.
 * @param {number} from
 * @param {number} to
 * @param {number} most
 */
export function timeTicks(from, to, most) {
  const step = TIME_STEPS.find((each) => (to - from) / each <= most) ?? (to - from) / most;
  const zone = new Date(to).getTimezoneOffset() * MINUTE;
  const ticks = [];
  for (let time = Math.ceil((from - zone) / step) * step + zone; time <= to; time += step) {
    ticks.push({ time, label: (step < MINUTE ? withSeconds : withMinutes).format(time) });
  }
  return ticks;
}
