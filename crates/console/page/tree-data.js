// Recognizes what a znode's data is, and displays it.

import { h } from "./dom.js";
import { bytes as size, moment } from "./format.js";
import { isJson, pieces } from "./tree-json.js";

/** @typedef {import("./tree-path.js").Data} Data */

const TEXT_SHOWN_MAX = 200_000;
const BYTES_SHOWN_MAX = 4096;

/**
 * Returns the bytes of data, or null for null data.
 * @param {Data} data
 */
export function bytesOf({ data, dataBase64 }) {
  if (dataBase64) return Uint8Array.from(atob(dataBase64), (letter) => letter.charCodeAt(0));
  return typeof data === "string" ? new TextEncoder().encode(data) : null;
}

/**
 * Converts bytes to the API's form: text if they are UTF-8, and Base64 otherwise.
 * @param {Uint8Array} bytes
 * @returns {Data}
 */
export function dataOf(bytes) {
  try {
    return { data: new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes) };
  } catch {
    let letters = "";
    for (let at = 0; at < bytes.length; at += 8192) letters += String.fromCharCode(...bytes.subarray(at, at + 8192));
    return { dataBase64: btoa(letters) };
  }
}

/** @type {(a: Data, b: Data) => boolean} */
export const isSameData = (a, b) => (a.data ?? null) === (b.data ?? null) && (a.dataBase64 ?? null) === (b.dataBase64 ?? null);

/**
 * Classifies data. Valid UTF-8 with control characters counts as binary, because the numbers that Java programs store often look so.
 * @param {Data} data
 */
export function kindOf({ data, dataBase64 }) {
  if (dataBase64) return "binary";
  if (typeof data !== "string") return "null";
  if (data === "") return "empty";
  if (isJson(data)) return "JSON";
  if (/^\s*-?\d+(\.\d+)?([eE][-+]?\d+)?\s*$/.test(data)) return "number";
  return /[^\t-\r -\uffff]/.test(data) ? "binary" : "text";
}

/** @param {number} number */
const asTimestamp = (number) => (number > 1e12 && number < 4e12 ? `As a timestamp: ${moment(number)}.` : "");

/**
 * Returns what binary data may mean.
 * @param {Uint8Array} bytes
 */
function interpretation(bytes) {
  if ([1, 2, 4, 8].includes(bytes.length)) {
    const number = BigInt.asIntN(bytes.length * 8, bytes.reduce((sum, byte) => sum * 256n + BigInt(byte), 0n));
    return `As an integer: ${number}. ${asTimestamp(Number(number))}`;
  }
  if (bytes[0] === 0x1f && bytes[1] === 0x8b) return "The data is compressed with gzip.";
  return bytes[0] === 0xac && bytes[1] === 0xed ? "The data is a serialized Java object." : "";
}

/**
 * Returns a hexadecimal dump of the first bytes.
 * @param {Uint8Array} bytes
 */
export function dump(bytes) {
  const lines = [];
  for (let at = 0; at < Math.min(bytes.length, BYTES_SHOWN_MAX); at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const hex = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(47);
    const letters = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
    lines.push(`${at.toString(16).padStart(4, "0")}  ${hex}  ${letters}`);
  }
  if (bytes.length > BYTES_SHOWN_MAX) lines.push(`… ${size(bytes.length)} in total`);
  return lines.join("\n");
}

/** @param {Data} data */
export function dataView(data) {
  const kind = kindOf(data);
  if (kind === "null" || kind === "empty") return h("p", { class: "hint no-data" }, `The data is ${kind}.`);
  /** @type {(content: import("./dom.js").Child, note: string) => HTMLElement} */
  const view = (content, note) => h("div", { class: "stack" },
    h("pre", { class: `code znode-data ${kind.toLowerCase()}`, tabindex: 0, role: "region", "aria-label": `Data (${kind})` }, content),
    note ? h("p", { class: "hint" }, note) : null);
  if (kind === "binary") {
    const bytes = bytesOf(data) ?? new Uint8Array();
    return view(dump(bytes), interpretation(bytes));
  }
  const text = data.data ?? "";
  if (text.length > TEXT_SHOWN_MAX) return view(text.slice(0, TEXT_SHOWN_MAX), "Only the start is shown. Download the data to see the rest.");
  if (kind !== "JSON") return view(text, kind === "number" ? asTimestamp(Number(text)) : "");
  return view(pieces(text).map(([piece, type]) => (type ? h("span", { class: `json-${type}` }, piece) : piece)), "");
}

/**
 * Makes the browser save a file.
 * @param {string} name
 * @param {BlobPart[]} parts
 */
export function saveFile(name, parts) {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
