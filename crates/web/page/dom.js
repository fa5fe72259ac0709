// Creates elements, and updates a page in place so that focus, selection and scrolling survive a refresh. Strings always become text nodes.

/** @typedef {Node | string | number | null | undefined | false | readonly unknown[]} Child Arrays may be nested; null, undefined and false are skipped. */
/** @typedef {Record<string, any>} Properties */

const SVG = "http://www.w3.org/2000/svg";
const SVG_NAMES = new Set(["svg", "path", "line", "rect", "g", "text", "circle"]);

/** @type {WeakMap<Node, string[]>} The names of each element's event handlers. */
const handlers = new WeakMap();
/** @type {WeakMap<Node, Element>} The element that each placeholder stands for. */
const places = new WeakMap();
/** @type {WeakSet<Node>} */
const owned = new WeakSet();

/** @param {readonly unknown[]} children */
const nodesOf = (children) => children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false)
  .map((child) => (child instanceof Node ? child : document.createTextNode(String(child))));

/** @param {Node} node */
const keyOf = (node) => (node instanceof Element ? node.getAttribute("data-key") : null);

/**
 * Creates an element. Handlers are properties such as `onclick`. `key` identifies the element among its siblings when they move.
 * @template {string} Name
 * @param {Name} name
 * @param {Properties | null} [properties]
 * @param {...Child} children
 * @returns {Name extends keyof HTMLElementTagNameMap ? HTMLElementTagNameMap[Name] : SVGElement}
 */
export function h(name, properties, ...children) {
  /** @type {any} */
  const element = SVG_NAMES.has(name) ? document.createElementNS(SVG, name) : document.createElement(name);
  // One by one, because long JSON has more parts than a call may have arguments. First, because a select's value needs its options.
  for (const child of nodesOf(children)) element.append(child);
  for (const [key, value] of Object.entries(properties ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (key.startsWith("on")) {
      element[key] = value;
      handlers.set(element, [...handlers.get(element) ?? [], key]);
    } else if (key === "style") for (const [name, text] of Object.entries(value)) element.style.setProperty(name, text);
    else if (key === "key") element.dataset.key = value;
    else if (key === "value") element.value = value;
    else element.setAttribute(key, value === true ? "" : String(value));
  }
  return element;
}

/**
 * Returns a placeholder for an element that `show` must insert as it is: an input field, or a component that updates itself.
 * @param {Element} element
 */
export function own(element) {
  const place = h("i", { "data-place": true });
  places.set(place, element);
  owned.add(element);
  return place;
}

/**
 * Replaces the placeholders in a new subtree with their elements.
 * @param {Node} node
 */
function settle(node) {
  if (!(node instanceof Element)) return node;
  for (const place of node.querySelectorAll("[data-place]")) place.replaceWith(places.get(place) ?? "");
  return node;
}

/**
 * Changes the children of `parent` to look like `children`, reusing the existing nodes.
 * @param {Element} parent
 * @param {...Child} children
 */
export function show(parent, ...children) {
  const reusable = [...parent.childNodes].filter((child) => !owned.has(child));
  const keyed = new Map(reusable.map((child) => [keyOf(child), child]));
  const others = reusable.filter((child) => keyOf(child) === null);
  /** @type {Set<Node>} */
  const placed = new Set();
  let used = 0;
  /** @param {Node} node */
  const counterpart = (node) => {
    if (keyOf(node) !== null) return keyed.get(keyOf(node));
    // It is nearly always the next node, but a few may have been removed.
    const found = others.slice(used, used + 8).findIndex((child) => child.nodeName === node.nodeName);
    if (found < 0) return undefined;
    used += found + 1;
    return others[used - 1];
  };
  for (const node of nodesOf(children)) {
    const element = places.get(node);
    const old = element ?? counterpart(node);
    if (element) {
      placed.add(element);
    } else if (!old || old.nodeName !== node.nodeName || placed.has(old)) {
      placed.add(settle(node));
    } else {
      if (old !== node) update(old, node);
      placed.add(old);
    }
  }
  for (const child of [...parent.childNodes]) if (!placed.has(child)) child.remove();
  let at = parent.firstChild;
  for (const node of placed) {
    if (node === at) at = at.nextSibling;
    else parent.insertBefore(node, at);
  }
}

/**
 * @param {any} old A node of the same type as `next`.
 * @param {any} next
 */
function update(old, next) {
  if (old instanceof Text) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    // The user decides whether a details element is open.
    if (name !== "style" && name !== "open" && !next.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (name !== "style" && name !== "open" && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  if (old.style.cssText !== next.style.cssText) old.style.cssText = next.style.cssText;
  const names = handlers.get(next) ?? [];
  for (const name of [...handlers.get(old) ?? [], ...names]) old[name] = next[name];
  if (names.length > 0) handlers.set(old, names);
  show(old, [...next.childNodes]);
}
