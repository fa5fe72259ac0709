// The frame around the pages: navigation, the health badge, the stale-data banner, the login button and the theme.

import { Unanswered, listener, live, messageOf, statusOf } from "./api.js";
import { h, show } from "./dom.js";
import { timeOfDay } from "./format.js";
import { icon } from "./icons.js";
import { handleShortcut, showShortcuts } from "./keyboard.js";
import { loginState, session } from "./session.js";
import { toasts } from "./toast.js";
import { button } from "./widgets.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {import("./session.js").LoginState} LoginState */
/** @typedef {(() => unknown) & {go?: (rest: string[]) => unknown}} Close Closes a page. If it has `go`, the page stays open while only the rest of the URL changes. */
/**
 * @typedef {object} Page
 * @property {string} name The first segment of the URL's fragment.
 * @property {string} title
 * @property {(main: HTMLElement, rest: string[], state: () => any) => Close} open Gets the remaining segments and a function that returns the login state.
 * @property {string} [icon]
 * @property {string} [group] A heading in the side bar.
 * @property {boolean} [hidden] The page has no link.
 * @property {string} [parent] The page whose link is marked instead.
 * @property {(state: any) => unknown} [visible] Whether this user sees the link.
 */
/** @typedef {{level: string, label: string, title?: string, href?: string, place?: Child, banner?: Child}} Health `level` is good, warn or bad. */

const THEME = "theme";

/** Returns the button that switches between light and dark. The system's choice applies until the user picks the other one. */
function themeButton() {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const root = document.documentElement;
  const systemTheme = () => (system.matches ? "dark" : "light");
  const other = () => ((localStorage.getItem(THEME) ?? systemTheme()) === "dark" ? "light" : "dark");
  const holder = h("span");
  const toggle = () => {
    if (other() === systemTheme()) localStorage.removeItem(THEME);
    else localStorage.setItem(THEME, other());
    apply();
  };
  const apply = () => {
    root.dataset.theme = localStorage.getItem(THEME) ?? "";
    show(holder, button(`Switch to ${other()} mode`, toggle, { icon: other() === "dark" ? "moon" : "sun", kind: "quiet", iconOnly: true }));
  };
  system.addEventListener("change", apply);
  apply();
  return holder;
}

/**
 * @param {Page[]} pages
 * @param {Page} current
 */
function links(pages, current) {
  const listed = pages.filter((page) => !page.hidden && (page.visible ? page.visible(session.state) : true));
  return listed.map((page, index) => [
    page.group && page.group !== listed[index - 1]?.group && h("p", { class: "nav-group" }, page.group),
    h("a", { href: `#/${page.name}`, "aria-current": page.name === (current.parent ?? current.name) ? "page" : null }, page.icon && icon(page.icon), page.title),
  ]);
}

/**
 * Builds the body and shows the page that the URL names.
 * @param {object} options
 * @param {string} options.product
 * @param {Page[]} options.pages
 * @param {() => Promise<LoginState>} options.identify Asks the server who is logged in.
 * @param {(done: () => unknown, state: any, whyNot?: (state: LoginState) => string | null) => unknown} options.openLogin Opens the login dialog, and calls `done` after a login or logout.
 * @param {{interval: number, load: () => Promise<Health>}} [options.health]
 */
export async function startFrame({ product, pages, identify, openLogin, health }) {
  const nav = h("nav", { id: "nav", "aria-label": "Pages" });
  const summary = h("div", { class: "top-summary" });
  const user = h("span");
  const banner = h("div", { id: "trouble", class: "banner", role: "status", hidden: true });
  let main = h("main", { id: "main", tabindex: -1 });
  /** @type {{page?: Page, close?: Close}} */
  const shown = {};
  /** @type {{health: Health | null, error: unknown, since: number | null}} */
  const known = { health: null, error: null, since: null };
  /** @type {ReturnType<typeof live> | undefined} */
  let healthPoll;

  const drawHealth = () => {
    const isSilent = known.error instanceof Unanswered;
    // The login dialog has opened for this error, and nothing has gone wrong yet.
    const needsLogin = statusOf(known.error) === 401 && !session.state.isLoggedIn;
    const now = isSilent ? { ...known.health, level: "bad", label: "Not responding", title: undefined } : known.health;
    show(summary,
      now && h("a", { id: "health", class: `status health tone-${now.level}`, href: now.href ?? "#/", title: now.title }, now.label),
      h("div", { class: "place" }, now?.place));
    const text = isSilent ? `The server is not responding${known.since ? `, so this page shows data from ${timeOfDay(known.since)}` : ""}. Retrying.`
      : known.health?.banner || (known.error !== null && !needsLogin && messageOf(known.error));
    banner.hidden = !text;
    show(banner, text && [icon("alert"), h("div", null, text)]);
    document.body.classList.toggle("needs-login", needsLogin);
    document.body.classList.toggle("stale", isSilent || Boolean(known.health?.banner));
  };

  const route = () => {
    const [, name = "", ...rest] = location.hash.split("/");
    const page = pages.find((each) => each.name === name) ?? pages[0];
    if (page === shown.page && shown.close?.go) {
      shown.close.go(rest);
    } else {
      shown.close?.();
      // A new element, so that a late response for the previous page cannot draw on this one.
      const next = h("main", { id: "main", tabindex: -1 });
      const hadFocus = main.contains(document.activeElement);
      main.replaceWith(next);
      main = next;
      if (hadFocus) main.focus({ preventScroll: true });
      window.scrollTo(0, 0);
      shown.close = page.open(main, rest, loginState);
    }
    shown.page = page;
    document.title = page.name ? `${page.title} – ${product}` : product;
    show(nav, links(pages, page));
    const link = nav.querySelector("[aria-current]");
    if (link instanceof HTMLElement) nav.scrollLeft = link.offsetLeft - (nav.clientWidth - link.offsetWidth) / 2;
  };

  const learnLogin = async () => {
    try {
      session.state = await identify();
    } catch (error) {
      const refusal = statusOf(error) === 401 ? messageOf(error) : null;
      session.state = { isLoggedIn: false, mayChange: false, whyNot: messageOf(error), refusal };
      if (refusal) session.logIn?.();
    }
    const { isLoggedIn, user: name } = session.state;
    show(user, h("button", { id: "login", type: "button", onclick: () => session.logIn?.() }, icon("user"), h("span", null, isLoggedIn ? name ?? "Logged in" : "Log in")));
  };

  session.logIn = (then, whyNot) => openLogin(async () => {
    await learnLogin();
    // Another user sees other data.
    shown.page = undefined;
    known.health = null;
    route();
    healthPoll?.again();
    then?.();
  }, session.state, whyNot);

  listener.trouble = (error, since) => {
    Object.assign(known, { error, since });
    drawHealth();
  };

  /** @param {Event} event */
  const skip = (event) => {
    // Following the link would change the page.
    event.preventDefault();
    main.focus();
  };
  document.body.replaceChildren(
    h("a", { class: "skip", href: "#main", onclick: skip }, "Skip to content"),
    h("header", { class: "frame" },
      h("a", { class: "brand", href: "#/", "aria-label": product }, h("img", { src: "icon.svg", alt: "", width: 28, height: 28 }), h("span", null, product)),
      h("div", { class: "top" }, summary, h("span", { class: "wide-only" }, button("Keyboard shortcuts", showShortcuts, { icon: "help", kind: "quiet", iconOnly: true })), themeButton(), user),
      nav, banner),
    main, toasts);
  document.addEventListener("keydown", handleShortcut);
  await learnLogin();
  if (health) {
    healthPoll = live(health.interval, async () => {
      known.health = await health.load();
    });
  }
  window.addEventListener("hashchange", route);
  route();
}
