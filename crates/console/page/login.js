// The login dialog. It takes a user name and a password, as `addauth digest` does.

import { get, login, messageOf } from "./api.js";
import { dialogFooter, openDialog } from "./dialog.js";
import { h } from "./dom.js";
import { field } from "./form.js";
import { button } from "./widgets.js";

const hint = () => [
  h("p", null, "Log in as ", h("code", null, "admin"), " with the password in ", h("code", null, "admin.consolePassword"),
    ", as the super user, or as a user with all permissions on ", h("code", null, "/"), "."),
  h("p", { class: "hint" }, "The server cannot check the password of any other user. Such a user gets only what ACLs grant to that name and password."),
];

/** @returns {Promise<import("./session.js").LoginState>} */
export async function identify() {
  const state = await get("login");
  const name = state.identities.find((/** @type {string} */ identity) => identity.startsWith("digest:"))?.slice("digest:".length);
  return { ...state, user: name && (state.isVerified ? name : `${name} (unverified)`) };
}

/**
 * @param {() => unknown} done Called after a login or logout.
 * @param {import("./session.js").LoginState} state
 */
export function openLogin(done, state) {
  const error = h("p", { class: "error", role: "alert" });
  const user = h("input", { name: "user", autocomplete: "username", autocapitalize: "none", required: true, autofocus: true });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password", required: true });
  const previous = login.get();
  const logOut = () => {
    login.forget();
    close();
    done();
  };
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    if (/[\s:]/.test(user.value) || /\s/.test(password.value)) {
      error.textContent = "The user name and password must not contain spaces, and the user name must not contain a colon.";
      return;
    }
    login.set(`digest ${user.value}:${password.value}`);
    try {
      await get("login");
      close();
      done();
    } catch (failure) {
      if (previous) login.set(previous);
      else login.forget();
      error.textContent = messageOf(failure);
    }
  };
  const close = openDialog({ title: state.isLoggedIn && state.user ? `Logged in as ${state.user}` : "Log in" }, h("form", { class: "form", onsubmit },
    h("div", { class: "dialog-text" }, state.refusal ?? hint(),
      state.isReadOnly && h("p", null, "This console is read-only. A login can show more data, but does not allow changes.")),
    field("User", user), field("Password", password), error,
    dialogFooter(previous && button("Log out", logOut), h("button", { class: "primary" }, "Log in"))));
}
