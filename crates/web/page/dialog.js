// Modal dialogs.

import { messageOf } from "./api.js";
import { h, show } from "./dom.js";
import { toast } from "./toast.js";
import { button, facts } from "./widgets.js";

/** @typedef {import("./dom.js").Child} Child */

let opened = 0;

/**
 * Opens a dialog above any open ones. Returns a function that closes it.
 * @param {{title: string, wide?: boolean, onClose?: () => unknown}} options
 * @param {...Child} content
 */
export function openDialog({ title, wide, onClose }, ...content) {
  opened += 1;
  const id = `dialog-title-${opened}`;
  const body = h("div", { class: "dialog-body stack" });
  /** @type {() => void} */
  const close = () => dialog.close();
  const onclose = () => {
    dialog.remove();
    onClose?.();
  };
  // The close button comes last, so that the first field gets the focus.
  const dialog = h("dialog", { class: wide ? "wide-dialog" : null, "aria-labelledby": id, onclose },
    h("h2", { id }, title), body, button("Close", close, { icon: "close", kind: "quiet", iconOnly: true }));
  show(body, content);
  document.body.append(dialog);
  dialog.showModal();
  return close;
}

/** @param {...Child} buttons */
export const dialogFooter = (...buttons) => h("footer", { class: "dialog-footer" }, buttons);

/**
 * Opens a dialog whose submit button calls `run`. If `run` fails, the dialog stays open and shows the error; if it returns a string, a
 * toast shows that. Resolves to whether `run` succeeded.
 * @param {{title: string, submit: string, danger?: boolean, wide?: boolean, isReady?: () => boolean, run: () => unknown}} options
 * @param {...Child} content
 * @returns {Promise<boolean>}
 */
export function openSubmitDialog({ title, submit, danger, wide, isReady = () => true, run }, ...content) {
  return new Promise((resolve) => {
    let isRunning = false;
    const error = h("p", { class: "error", role: "alert" });
    const action = h("button", { class: danger ? "danger solid" : "primary", disabled: !isReady() }, submit);
    /** @param {Event} event */
    const onsubmit = async (event) => {
      event.preventDefault();
      if (isRunning || !isReady()) return;
      isRunning = true;
      action.setAttribute("aria-busy", "true");
      error.textContent = "";
      try {
        const outcome = await run();
        resolve(true);
        close();
        if (typeof outcome === "string") toast(outcome);
      } catch (failure) {
        error.textContent = messageOf(failure);
        if (!form.isConnected) {
          toast(messageOf(failure), "bad");
          resolve(false);
        }
      }
      isRunning = false;
      action.removeAttribute("aria-busy");
    };
    const form = h("form", { class: "form", onsubmit, oninput: () => (action.disabled = !isReady()) },
      content, error, dialogFooter(button("Cancel", () => close()), action));
    const close = openDialog({ title, wide, onClose: () => isRunning || resolve(false) }, form);
  });
}

/**
 * Asks for confirmation before calling `run`. Resolves to whether `run` succeeded.
 * @param {{title: string, text?: Child, details?: Parameters<typeof facts>[0], confirm: string, danger?: boolean, typeToConfirm?: string | null, run: () => unknown}} options
 */
export function confirmAction({ title, text, details, confirm, danger, typeToConfirm, run }) {
  const typed = h("input", { autocomplete: "off", spellcheck: "false" });
  return openSubmitDialog({ title, submit: confirm, danger, run, isReady: () => !typeToConfirm || typed.value === typeToConfirm },
    text && h("div", { class: "dialog-text" }, text),
    details && facts(details),
    typeToConfirm && h("label", { class: "field" }, h("span", null, "Type ", h("code", null, typeToConfirm), " to confirm"), typed));
}
