// Sortable tables. Only one page of rows is in the DOM, so long lists stay fast.

import { h, own, show } from "./dom.js";
import { count } from "./format.js";
import { icon } from "./icons.js";
import { button, emptyState } from "./widgets.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {{by: string, descending?: boolean}} Sort `by` is a column's title. */
/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => any} [value] The sort key, which is also the default content. Rows without a value come last.
 * @property {(row: Row) => Child} [cell]
 * @property {string} [kind] number, nowrap or actions.
 * @property {string} [width]
 * @property {string} [narrow] Where a narrow screen shows the cell: "aside" next to the first column, or "line" below it. Other cells open on a tap.
 * @property {string} [unit] Follows the value on a narrow screen's second line, which has no column titles.
 */
/**
 * @template Row
 * @typedef {object} Options
 * @property {string} label
 * @property {(row: Row) => string | number} key
 * @property {readonly (Column<Row> | null | false | undefined)[]} columns
 * @property {Sort} [sort]
 * @property {number} [pageSize]
 * @property {(row: Row) => string | null | undefined} [tone]
 * @property {(rows: Row[]) => unknown} [onSelect] Adds a check box to each row.
 * @property {(row: Row) => string} [name] Names a row for screen readers.
 * @property {(sort: {by: string, descending: boolean}) => unknown} [onSort] The caller sorts and pages the rows.
 */

const collator = new Intl.Collator("en", { numeric: true });

/**
 * Sorts by `value`. Ties are sorted by key, so that they keep their order across refreshes.
 * @template Row
 * @param {readonly Row[]} rows
 * @param {(row: Row) => any} value
 * @param {(row: Row) => string} key
 * @param {boolean} descending
 */
function sortRows(rows, value, key, descending) {
  const sign = descending ? -1 : 1;
  return rows.map((row) => ({ row, value: value(row) ?? null, key: key(row) })).sort((a, b) => {
    if (a.value === b.value) return a.key < b.key ? -1 : 1;
    if (a.value === null || b.value === null) return a.value === null ? 1 : -1;
    return sign * (typeof a.value === "string" ? collator.compare(a.value, b.value) : a.value - b.value);
  }).map(({ row }) => row);
}

/**
 * Creates a table. Returns a function that takes the current rows, and what to show if there are none, and returns the table for `show`.
 * @template [Row=any]
 * @param {Options<Row>} options
 */
export function createTable(options) {
  const { label, pageSize = 50, tone, onSelect, onSort } = options;
  const columns = options.columns.flatMap((column) => (column ? [column] : []));
  const key = (/** @type {Row} */ row) => String(options.key(row));
  const name = options.name ?? key;
  const hasDetails = columns.some((column, index) => index > 0 && !column.narrow);
  const root = h("div", { class: "table-box" });
  /** @type {Set<string>} */
  const selected = new Set();
  /** @type {Set<string>} */
  const expanded = new Set();
  /** @type {readonly Row[]} */
  let rows = [];
  /** @type {Child} */
  let empty = null;
  let { sort } = options;
  let page = 0;

  const selection = () => rows.filter((row) => selected.has(key(row)));

  /** @param {readonly Row[]} next */
  const sorted = (next) => {
    const value = columns.find((column) => column.title === sort?.by)?.value;
    return value && !onSort ? sortRows(next, value, key, Boolean(sort?.descending)) : next;
  };

  /**
   * Keeps the current order, so that a row's button does not move away just before it is pressed. New rows go to the end.
   * @param {readonly Row[]} next
   */
  const frozen = (next) => {
    const places = new Map(rows.map((row, index) => [key(row), index]));
    return sortRows(next, (row) => places.get(key(row)), key, false);
  };

  /** @param {Column<Row>} column */
  const sortBy = (column) => {
    const next = { by: column.title, descending: sort?.by === column.title ? !sort.descending : column.kind === "number" };
    sort = next;
    page = 0;
    rows = sorted(rows);
    draw();
    onSort?.(next);
  };

  /** @type {(text: string, chosen: readonly Row[]) => HTMLElement} */
  const checkbox = (text, chosen) => h("input", {
    type: "checkbox", "aria-label": text,
    onchange: (/** @type {{target: HTMLInputElement}} */ event) => {
      for (const row of chosen) selected[event.target.checked ? "add" : "delete"](key(row));
      draw();
      onSelect?.(selection());
    },
  });

  /** @param {Column<Row>} column */
  const head = (column) => {
    const direction = sort?.by !== column.title ? null : sort.descending ? "descending" : "ascending";
    return h("th", { scope: "col", class: column.kind, "aria-sort": direction, style: column.width && { width: column.width } },
      column.value ? h("button", { type: "button", onclick: () => sortBy(column) }, column.title, icon(direction === "descending" ? "arrow-down" : "arrow-up"))
        : h("span", { class: column.kind === "actions" ? "unseen" : null }, column.title || "Actions"));
  };

  /** @param {Row} row */
  const line = (row) => {
    const id = key(row);
    const toggle = () => {
      if (!expanded.delete(id)) expanded.add(id);
      draw();
    };
    const onclick = (/** @type {{target: Element}} */ event) => event.target.closest("a, button, input") || !matchMedia("(max-width: 760px)").matches || toggle();
    return h("tr", { key: id, class: [tone?.(row) && `tone-${tone(row)}`, expanded.has(id) && "expanded"].filter(Boolean).join(" "), onclick: hasDetails && onclick },
      onSelect && h("td", { class: "select" }, checkbox(`Select ${name(row)}`, [row])),
      columns.map((column, index) => h("td", {
        class: `${column.kind ?? ""} cell-${index === 0 ? "first" : column.narrow ?? "detail"}`, "data-label": column.title, "data-unit": column.unit,
      }, column.cell ? column.cell(row) : column.value?.(row) ?? "–")),
      hasDetails && h("td", { class: "toggle" }, h("button", {
        type: "button", class: "quiet small icon-only", "aria-label": `Details of ${name(row)}`, "aria-expanded": String(expanded.has(id)), onclick: toggle,
      }, icon(expanded.has(id) ? "chevron-up" : "chevron-down"))));
  };

  /** @param {number} pages */
  const pager = (pages) => {
    /** @type {(text: string, picture: string, to: number) => HTMLElement} */
    const turn = (text, picture, to) => button(text, () => {
      page = to;
      draw();
    }, { icon: picture, small: true, iconOnly: true, disabled: to < 0 || to >= pages });
    return h("div", { class: "pager", key: "pager" },
      h("span", { class: "hint" }, `${count(page * pageSize + 1)}–${count(Math.min((page + 1) * pageSize, rows.length))} of ${count(rows.length)}`),
      turn("Previous page", "chevron-left", page - 1), turn("Next page", "chevron-right", page + 1));
  };

  const draw = () => {
    if (rows.length === 0) {
      show(root, typeof empty === "string" ? emptyState({ title: empty }) : empty);
      return;
    }
    const pages = onSort ? 1 : Math.ceil(rows.length / pageSize);
    page = Math.min(page, pages - 1);
    const visible = onSort ? rows : rows.slice(page * pageSize, (page + 1) * pageSize);
    show(root,
      h("table", { class: "table", key: label, "aria-label": label },
        h("thead", null, h("tr", null, onSelect && h("td", { class: "select" }, checkbox("Select all rows on this page", visible)), columns.map(head))),
        h("tbody", null, visible.map(line))),
      pages > 1 && pager(pages));
    // `show` leaves the state of inputs alone.
    const states = visible.map((row) => selected.has(key(row)));
    root.querySelectorAll(".select input").forEach((box, index) => Object.assign(box, index > 0 ? { checked: states[index - 1] }
      : { checked: !states.includes(false), indeterminate: states.includes(true) && states.includes(false) }));
  };

  /**
   * @param {readonly Row[]} next
   * @param {Child} [whenEmpty]
   */
  const table = (next, whenEmpty = "Nothing to show") => {
    const isInUse = !onSort && root.querySelector(matchMedia("(hover: hover)").matches ? "tbody:hover, tbody :focus-visible" : "tr.expanded");
    rows = isInUse ? frozen(next) : sorted(next);
    empty = whenEmpty;
    if (selected.size + expanded.size > 0) {
      const present = new Set(rows.map(key));
      for (const set of [selected, expanded]) for (const id of set) if (!present.has(id)) set.delete(id);
    }
    draw();
    return own(root);
  };
  table.selected = selection;
  table.clearSelection = () => {
    selected.clear();
    draw();
  };
  return table;
}
