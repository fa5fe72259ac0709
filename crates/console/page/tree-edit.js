// The dialogs that edit, create and delete a znode.

import { Refused, get, post, put, remove } from "./api.js";
import { confirmAction } from "./dialog.js";
import { h } from "./dom.js";
import { field, openForm } from "./form.js";
import { bytes, counted } from "./format.js";
import { toast } from "./toast.js";
import { bytesOf, dataOf, dataView, isSameData, kindOf } from "./tree-data.js";
import { dataDiff } from "./tree-diff.js";
import { checkLabel, openSteps } from "./tree-form.js";
import { indent, isJson, isOneLineJson, jsonError, oneLineLike } from "./tree-json.js";
import { join, nameOf, parentOf } from "./tree-path.js";
import { button, notice } from "./widgets.js";

/**
 * @typedef {import("./tree-path.js").Data} Data
 * @typedef {import("./tree-path.js").Znode} Znode
 */

/**
 * Creates the editor of a znode's data. `wanted` returns exactly the stored data as long as nothing has been changed.
 * @param {Znode} node
 */
function createEditor(node) {
  const [kind, stored] = [kindOf(node), node.data ?? ""];
  const isIndented = isOneLineJson(stored);
  const area = h("textarea", { rows: 16, spellcheck: "false", autofocus: true, "aria-label": "Data", value: isIndented ? indent(stored) : stored });
  area.setSelectionRange(0, 0);
  const untouched = area.value;
  // A text area turns CRLF into LF.
  const hasCrLf = stored.includes("\r\n") && !/(^|[^\r])\n/.test(stored);
  const oneLine = h("input", { type: "checkbox", checked: true });
  const file = h("input", { type: "file" });
  const validity = h("span", { class: "hint invalid", role: "status" });
  const format = button("Format", () => {
    area.value = indent(area.value);
  }, { small: true });
  const check = () => {
    const error = kind === "JSON" ? jsonError(area.value) : null;
    validity.textContent = error ? `Not valid JSON: ${error}` : "";
    format.hidden = !isJson(area.value);
  };
  area.oninput = check;
  check();
  const text = h("div", { class: "stack", hidden: kind === "binary" }, area,
    h("div", { class: "row" }, format, isIndented ? checkLabel(oneLine, "Store on one line, as it is now") : null, validity));
  file.onchange = () => {
    text.hidden = kind === "binary" || Boolean(file.files?.length);
  };
  /** @returns {Promise<Data>} */
  const wanted = async () => {
    const chosen = file.files?.[0];
    if (chosen) return dataOf(new Uint8Array(await chosen.arrayBuffer()));
    if (kind === "binary") throw new Error("Choose a file.");
    if (area.value === untouched && oneLine.checked) return { data: node.data };
    if (isIndented && oneLine.checked && isJson(area.value)) return { data: oneLineLike(area.value, stored) };
    return { data: hasCrLf ? area.value.replaceAll("\n", "\r\n") : area.value };
  };
  const element = h("div", { class: "stack" },
    node.may.read ? null : notice("warn", "You may not read the current data.", "Saving replaces it."),
    kind === "binary" ? h("p", { class: "hint" }, "Binary data cannot be edited as text.") : null,
    text, field("Replace with a file", file));
  return { element, wanted, focus: () => area.focus() };
}

/**
 * Edits a znode's data. The changes are shown before they are written, and only the version that they were compared with is replaced.
 * @param {Znode} node
 * @param {() => void} done
 */
export function editData(node, done) {
  const editor = createEditor(node);
  const review = h("div", { class: "stack", hidden: true });
  let current = node;
  /** @type {Data | null} */
  let reviewed = null;
  /** @param {Data | null} data The data to review, or null to return to the editor. */
  const setReview = (data) => {
    reviewed = data;
    editor.element.hidden = data !== null;
    review.hidden = back.hidden = data === null;
    const isOvertaken = current !== node;
    dialog.primary.textContent = data === null ? "Review" : isOvertaken ? "Overwrite" : "Save";
    dialog.primary.className = data !== null && isOvertaken ? "danger" : "primary";
    dialog.primary.disabled = data !== null && node.may.read && isSameData(current, data);
    if (data === null) return editor.focus();
    const isBroken = kindOf(node) === "JSON" && kindOf(data) !== "JSON";
    const sizes = `${bytes(current.stat.dataLength)} → ${bytes(bytesOf(data)?.length ?? 0)}`;
    return review.replaceChildren(...[
      isOvertaken && notice("warn", `Another client wrote version ${current.stat.version} while you were editing.`, "The changes below are against that version."),
      isBroken && notice("warn", "The new data is not valid JSON.", jsonError(data.data ?? "") ?? ""),
      node.may.read ? dataDiff(current, data) : dataView(data),
      !dialog.primary.disabled && h("p", { class: "hint" }, `Replaces version ${current.stat.version}. Size: ${sizes}.`),
    ].filter((part) => part !== false));
  };
  const submit = async () => {
    if (reviewed === null) return setReview(await editor.wanted());
    try {
      await put("node", { path: node.path, version: current.stat.version, ...reviewed });
    } catch (error) {
      if (!(error instanceof Refused) || error.code !== "BadVersion") throw error;
      current = await get("node", { path: node.path });
      return setReview(reviewed);
    }
    dialog.close();
    toast(`Saved ${node.path}.`);
    return done();
  };
  const back = button("Back to the editor", () => setReview(null), { kind: "quiet" });
  back.hidden = true;
  const dialog = openSteps({ title: `Edit ${node.path}`, label: "Review", submit, extra: back }, editor.element, review);
}

/**
 * Creates a child, and passes its path to `done`.
 * @param {Znode} parent
 * @param {(path: string) => void} done
 */
export function createChild(parent, done) {
  openForm({
    title: `New child of ${parent.path}`,
    text: "The new znode gets a copy of its parent's ACL.",
    fields: [
      { name: "name", label: "Name", required: true },
      { name: "sequential", label: "Sequential (append a sequence number)", type: "checkbox" },
      { name: "data", label: "Data", type: "textarea" },
    ],
    submit: "Create",
    run: async ({ name, sequential, data }) => {
      const { path } = await post("node", { path: join(parent.path, String(name)), data, sequential });
      done(path);
      return `Created ${path}.`;
    },
  });
}

/**
 * Deletes a znode with its descendants, and passes the parent's path to `done`.
 * @param {Znode} node
 * @param {(path: string) => void} done
 */
export function deleteNode({ path, stat: { numChildren, version } }, done) {
  const what = numChildren === 0 ? "the znode and its data" : `the znode, its ${counted(numChildren, "child", "children")} and all their descendants`;
  confirmAction({
    title: `Delete ${path}`,
    text: `This deletes ${what}. Deleted znodes can be restored only while the server still has the logs, so export what you may need later.`,
    confirm: "Delete",
    danger: true,
    typeToConfirm: numChildren > 0 ? nameOf(path) : undefined,
    run: async () => {
      const { nodes } = await remove("node", { path, version, recursive: numChildren > 0 });
      done(parentOf(path));
      return `Deleted ${counted(nodes, "znode")}.`;
    },
  });
}
