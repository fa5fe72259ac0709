// Form fields, and dialogs that are built from a list of them.

import { openSubmitDialog } from "./dialog.js";
import { h } from "./dom.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {Record<string, any>} Values A string for each field, a boolean for a checkbox, and a list of strings for checkboxes. */
/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {string} [type] text (the default), number, password, textarea, select, checkbox or checkboxes.
 * @property {string | number | boolean | string[] | null} [value]
 * @property {readonly {value: string, label: string}[]} [options]
 * @property {Child} [hint]
 * @property {string} [placeholder]
 * @property {boolean} [required]
 * @property {number} [min]
 * @property {number} [max]
 * @property {number | string} [step]
 * @property {boolean} [half] The field shares its row with another one.
 * @property {boolean} [advanced] The field is under "More options".
 * @property {(values: Values) => boolean} [when] The field is shown only while this is true.
 */

let labelled = 0;

/**
 * A control with its label and hint.
 * @param {Child} label
 * @param {HTMLElement} control
 * @param {Child} [hint]
 */
export function field(label, control, hint) {
  labelled += 1;
  control.id ||= `field-${labelled}`;
  if (hint) control.setAttribute("aria-describedby", `${control.id}-hint`);
  const isCheckbox = control.getAttribute("type") === "checkbox";
  return h("div", { class: "field" },
    isCheckbox ? h("label", { class: "check" }, control, label) : [h("label", { for: control.id }, label), control],
    hint && h("p", { class: "hint", id: `${control.id}-hint` }, hint));
}

/**
 * @param {Field} spec
 * @returns {{element: HTMLElement, read: () => unknown}}
 */
function build({ name, label, type = "text", value, options = [], hint, placeholder, required, min, max, step }) {
  if (type === "checkboxes") {
    const boxes = options.map((option) => h("input", { type: "checkbox", value: option.value, checked: Array.isArray(value) && value.includes(option.value) }));
    return {
      element: h("fieldset", { class: "field" }, h("legend", null, label),
        h("div", { class: "checks" }, boxes.map((box, index) => h("label", { class: "check" }, box, options[index].label))), hint && h("p", { class: "hint" }, hint)),
      read: () => boxes.filter((box) => box.checked).map((box) => box.value),
    };
  }
  if (type === "checkbox") {
    const box = h("input", { type, name, required, checked: Boolean(value) });
    return { element: field(label, box, hint), read: () => box.checked };
  }
  const common = { name, required, placeholder, spellcheck: "false", autocomplete: type === "password" ? "new-password" : "off" };
  const control = type === "select" ? h("select", { name, required }, options.map((option) => h("option", { value: option.value, selected: option.value === value }, option.label)))
    : type === "textarea" ? h("textarea", { ...common, rows: 5, value })
      : h("input", { ...common, type, min, max, step, value });
  return { element: field(label, control, hint), read: () => control.value };
}

/**
 * Opens a form in a dialog. Resolves to whether it was submitted successfully.
 * @param {{title: string, text?: Child, fields: readonly (Field | null | false | undefined)[], submit: string, danger?: boolean, wide?: boolean, run: (values: Values) => unknown}} options
 */
export function openForm({ title, text, fields, submit, danger, wide, run }) {
  const parts = fields.flatMap((spec) => {
    if (!spec) return [];
    const { element, read } = build(spec);
    // A disabled fieldset exempts its hidden controls from validation.
    return [{ spec, read, holder: h("fieldset", { class: spec.half ? "half" : null }, element) }];
  });
  const values = () => Object.fromEntries(parts.map(({ spec, read }) => [spec.name, read()]));
  const reveal = () => {
    const now = values();
    for (const { spec, holder } of parts) holder.hidden = holder.disabled = spec.when?.(now) === false;
  };
  /** @param {boolean} advanced */
  const group = (advanced) => h("div", { class: "fields", oninput: reveal }, parts.filter(({ spec }) => Boolean(spec.advanced) === advanced).map(({ holder }) => holder));
  const more = parts.some(({ spec }) => spec.advanced) && h("details", null, h("summary", null, "More options"), group(true));
  if (more) more.addEventListener("invalid", () => (more.open = true), true);
  reveal();
  return openSubmitDialog({ title, submit, danger, wide, run: () => run(values()) }, text && h("div", { class: "dialog-text" }, text), group(false), more);
}
