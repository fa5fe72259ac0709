// Line icons on a 24 × 24 grid.

import { h } from "./dom.js";

/** @type {(x: number, y: number, r: number) => string} */
const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
/** @type {(x: number, y: number, width: number, height: number) => string} */
const box = (x, y, width, height) =>
  `M${x + 2} ${y}h${width - 4}q2 0 2 2v${height - 4}q0 2-2 2h${4 - width}q-2 0-2-2v${4 - height}q0-2 2-2z`;

const RING = circle(12, 12, 9);
const RACK = `${box(3, 4, 18, 7)}${box(3, 13, 18, 7)}M7 7.5h.1M7 16.5h.1`;
const PEOPLE = `${circle(9, 8, 3.5)}M2.5 20q.5-5.5 6.5-5.5t6.5 5.5M16 5q4.5 3 0 6M18.5 15q2.7 1.3 3 5`;

/** @type {Record<string, string>} */
const PATHS = {
  overview: `${box(3, 3, 8, 10)}${box(14, 3, 7, 6)}${box(3, 16, 8, 5)}${box(14, 12, 7, 9)}`,
  server: RACK,
  host: RACK,
  sessions: PEOPLE,
  users: PEOPLE,
  user: `${circle(12, 8, 4)}M4.5 21q.5-6 7.5-6t7.5 6`,
  lock: `${box(5, 11, 14, 10)}M8 11V7.5a4 4 0 0 1 8 0V11`,
  unlock: `${box(5, 11, 14, 10)}M8 11V7.5a4 4 0 0 1 7.7-1.5`,
  services: `${box(8.5, 3, 7, 7)}${box(3, 14, 7, 7)}${box(14, 14, 7, 7)}`,
  traffic: "M2.5 13h4l3-8 5 14 2.5-6h4.5",
  tree: `${box(3, 3, 8, 5)}${box(13, 10, 8, 4.5)}${box(13, 17, 8, 4.5)}M7 8v11h6M7 12.3h6`,
  folder: "M3 7q0-2 2-2h4l2.5 2.5H19q2 0 2 2V17q0 2-2 2H5q-2 0-2-2z",
  file: "M5 5q0-2 2-2h7l5 5v11q0 2-2 2H7q-2 0-2-2zM14 3v5h5",
  vm: "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9",
  network: `${circle(12, 5, 2.5)}${circle(5, 19, 2.5)}${circle(19, 19, 2.5)}M12 7.5V12M5 16.5V12h14v4.5`,
  balancer: `${circle(5, 12, 2.5)}M7.5 12H21M10 12l5-7h6M10 12l5 7h6`,
  volume: "M4 6a8 3 0 0 0 16 0A8 3 0 0 0 4 6v12a8 3 0 0 0 16 0V6M4 12a8 3 0 0 0 16 0",
  snapshot: `${box(3, 7, 18, 13)}${circle(12, 13.5, 3)}M8 7l1.5-3h5L16 7`,
  image: `${RING}${circle(12, 12, 2.5)}`,
  key: `${circle(7.5, 16, 4.5)}M11 13l9-9M16.5 7.5l3 3`,
  settings: `M3 7h10M18 7h3M3 17h3M11 17h10${circle(15.5, 7, 2.5)}${circle(8.5, 17, 2.5)}`,
  alert: "M12 3.5L22 20H2zM12 10v4M12 17h.1",
  bell: "M4 17q2-2 2-7a6 6 0 0 1 12 0q0 5 2 7zM10 21h4",
  jobs: "M3 6l2 2 3-4M3 16l2 2 3-4M12 6h9M12 16h9",
  terminal: `${box(3, 4, 18, 16)}M7 9l3 3-3 3M13 15h4`,
  monitor: `${box(3, 4, 18, 12)}M12 16v4M8 20h8`,
  cpu: `${box(6, 6, 12, 12)}M10 3v3M14 3v3M10 18v3M14 18v3M3 10h3M3 14h3M18 10h3M18 14h3`,
  memory: `${box(2, 6, 20, 10)}M7 10v2M12 10v2M17 10v2M6 16v3M12 16v3M18 16v3`,
  clock: `${RING}M12 7v5l3.5 2`,
  history: "M4 9a8.5 8.5 0 1 1 0 6M3.5 4v5h5M12 8v4.5l3 1.5",
  play: "M7 4.5L19 12 7 19.5z",
  stop: box(6, 6, 12, 12),
  reload: "M20 9a8.5 8.5 0 1 0 0 6M20.5 4v5h-5",
  power: "M12 3v9M7 6a8 8 0 1 0 10 0",
  migrate: "M4 8h16l-4-4M20 16H4l4 4",
  plus: "M12 5v14M5 12h14",
  minus: "M5 12h14",
  edit: "M4 20l1-5L16 4l4 4L9 19zM13.5 6.5l4 4",
  trash: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13M10 11v5M14 11v5",
  copy: `${box(9, 9, 12, 12)}M5 15q-2 0-2-2V5q0-2 2-2h8q2 0 2 2`,
  download: "M12 4v11M7.5 10.5L12 15l4.5-4.5M4 20h16",
  upload: "M12 15V4M7.5 8.5L12 4l4.5 4.5M4 20h16",
  search: `${circle(10.5, 10.5, 6.5)}M15.5 15.5L21 21`,
  filter: "M3 6h18M7 12h10M10 18h4",
  check: "M4.5 12.5l5 5 10-11",
  close: "M6 6l12 12M18 6L6 18",
  info: `${RING}M12 11v5M12 8h.1`,
  help: `${RING}M9.5 9.5a2.5 2.5 0 1 1 3.7 2.2Q12 12.4 12 13.5M12 16.7h.1`,
  more: `${circle(5, 12, 0.9)}${circle(12, 12, 0.9)}${circle(19, 12, 0.9)}`,
  expand: "M14 4h6v6M20 4l-6 6M10 20H4v-6M4 20l6-6",
  external: "M14 4h6v6M20 4l-9 9M10 6H4v14h14v-6",
  link: "M9 15l6-6M11 6.5l1.5-1.5a4.6 4.6 0 0 1 6.5 6.5L17.5 13M13 17.5L11.5 19A4.6 4.6 0 0 1 5 12.5L6.5 11",
  "chevron-right": "M9 5.5l6.5 6.5L9 18.5",
  "chevron-left": "M15 5.5L8.5 12l6.5 6.5",
  "chevron-down": "M5.5 9l6.5 6.5L18.5 9",
  "chevron-up": "M5.5 15L12 8.5l6.5 6.5",
  "arrow-up": "M12 19V5M6 11l6-6 6 6",
  "arrow-down": "M12 5v14M6 13l6 6 6-6",
  crown: "M3 8l5 4 4-7 4 7 5-4-2 11H5z",
  shield: "M12 3l8 3v6q0 6-8 9-8-3-8-9V6zM9 12l2 2 4-4",
  gauge: "M5 19a9 9 0 1 1 14 0M12 14l4-5",
  backup: `${box(3, 4, 18, 5)}M5 9v11h14V9M10 13h4`,
  sun: `${circle(12, 12, 4)}M12 2.5v2M12 19.5v2M2.5 12h2M19.5 12h2M5.3 5.3l1.4 1.4M17.3 17.3l1.4 1.4M5.3 18.7l1.4-1.4M17.3 6.7l1.4-1.4`,
  moon: "M20.5 14A8.7 8.7 0 1 1 10 3.5 7.5 7.5 0 0 0 20.5 14z",
  eye: `M2 12q10-14 20 0-10 14-20 0z${circle(12, 12, 2.5)}`,
  undo: "M8 5L4 9l4 4M4 9h10a5.5 5.5 0 0 1 0 11h-3",
};

/**
 * Returns a decorative icon in the size and colour of the surrounding text.
 * @param {string} name
 */
export function icon(name) {
  if (!PATHS[name]) throw new Error(`there is no icon named ${name}`);
  return h("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, h("path", { d: PATHS[name] }));
}
