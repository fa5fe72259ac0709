// Formats numbers, times and identities. A missing number becomes a dash.

/** @typedef {number | null | undefined} Maybe */

const whole = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const dateTime = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "medium" });
const clock = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });

/** @type {(write: (value: number) => string) => (value: Maybe) => string} */
const orDash = (write) => (value) => (value === null || value === undefined || Number.isNaN(value) ? "–" : write(value));

export const count = orDash((value) => whole.format(Math.round(value)));

/** Three significant digits, such as 12.3k. */
export const compact = orDash((value) => short.format(value).replace("K", "k"));

/** @type {(value: Maybe, thing: string, things?: string) => string} */
export const counted = (value, thing, things = `${thing}s`) => `${count(value)} ${value === 1 ? thing : things}`;

/** A number with one decimal if it is below 10. */
export const rate = orDash((value) => (value < 10 ? String(Math.round(value * 10) / 10) : count(value)));

/** Formats a share, where 1 is 100 %. */
export const percent = orDash((share) => `${rate(share * 100)} %`);

export const bytes = orDash((value) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (value >= 1023.95 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit === 0 ? Math.round(value) : Math.round(value * 10) / 10} ${units[unit]}`;
});

/** Formats milliseconds in their two largest units. */
export const span = orDash((value) => {
  const seconds = Math.max(0, Math.round(value / 1000));
  const amounts = [Math.floor(seconds / 86400), Math.floor(seconds / 3600) % 24, Math.floor(seconds / 60) % 60, seconds % 60];
  const first = amounts.findIndex((amount) => amount > 0);
  if (first < 0) return "0 s";
  return ["d", "h", "min", "s"].map((unit, index) => amounts[index] > 0 && `${amounts[index]} ${unit}`).slice(first, first + 2).filter(Boolean).join(" ");
});

/** Servers count whole milliseconds, so 0 means less than one. */
export const milliseconds = orDash((value) => (value === 0 ? "< 1 ms" : `${value < 10 ? Math.round(value * 100) / 100 : count(value)} ms`));

/** How far the server's clock is ahead of the browser's, in milliseconds. All times shown are the server's. */
export const clocks = { ahead: 0 };
export const serverNow = () => Date.now() + clocks.ahead;

export const moment = orDash((time) => dateTime.format(time));
/** The time of day, with the date if it is more than a day ago. */
export const timeOfDay = orDash((time) => (serverNow() - time > 86_400_000 ? dateTime : clock).format(time));

/** @type {(time: number, now?: number) => string} */
export const ago = (time, now = serverNow()) => (time === 0 && now > 1e12 ? "at initialization" : `${span(now - time)} ago`);

/**
 * Decodes a segment of a URL. A malformed segment is returned unchanged.
 * @param {string} segment
 */
export function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/**
 * Shortens a server's version to the product and its release.
 * @param {string | null | undefined} text
 */
export function version(text) {
  const [, release, own] = /^([^-,]+)(?:-zabra-([^,]+))?/.exec(text ?? "") ?? [];
  if (!release) return "–";
  return own ? `Zabra ${own}` : `ZooKeeper ${release}`;
}

/**
 * Describes the subject of an ACL entry.
 * @param {{scheme: string, id: string}} entry
 */
export function whom({ scheme, id }) {
  switch (scheme) {
    case "world": return "Anyone";
    case "digest": return `User ${id.split(":")[0]} (digest)`;
    case "ip": return `Clients at ${id}`;
    case "x509": return `Clients with the certificate ${id}`;
    case "sasl": return `${id} (SASL)`;
    default: return `${scheme} ${id}`;
  }
}
