// Builds and updates elements. Strings only ever become text nodes and attribute values, so no name or record is read as markup.

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | ReadonlyArray<Leaf | ReadonlyArray<Leaf | ReadonlyArray<Leaf>>>} Child */
/** @typedef {(event: Event) => unknown} Handler */
/** @typedef {Record<string, string | number | boolean | null | undefined | Handler>} Attributes */

const SVG = "http://www.w3.org/2000/svg";

/** Characters that show nothing or reorder their neighbours. Joiners stay: emoji and several scripts need them. */
const INVISIBLE = /((?![\u200c\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}])/u;

/** @type {WeakMap<EventTarget, Record<string, Handler>>} */
const handlers = new WeakMap();

/**
 * An HTML element. An attribute whose value is a function handles the event of that name.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * An SVG element.
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {SVGElement}
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG, tag), attributes, children);
}

/**
 * Text with its invisible characters spelled out, for titles and other places that take no elements.
 * @param {string} text
 * @returns {string}
 */
export function visible(text) {
  return text.replace(new RegExp(INVISIBLE, "gu"), spell);
}

/**
 * Text of several lines: line feeds and tabs stay what they are.
 * @param {string} text
 * @returns {Node[]}
 */
export function multiline(text) {
  return textNodes(text, "\n\t");
}

/**
 * Replaces the content of `parent`.
 * @param {Element} parent
 * @param {...Child} children
 */
export function replace(parent, ...children) {
  parent.replaceChildren(...nodes(children));
}

/**
 * Makes the content of `parent` equal to `children` by changing only what differs, so that a refresh keeps the focus, the selection
 * and the scroll position. Elements are matched by position, and by `data-key` where they have one.
 * @param {Element} parent
 * @param {...Child} children
 */
export function patch(parent, ...children) {
  patchChildren(parent, nodes(children));
}

/**
 * @param {Element} parent
 * @param {Node[]} wanted
 */
function patchChildren(parent, wanted) {
  const keys = new Set(wanted.map(keyOf));
  for (const old of [...parent.childNodes]) {
    if (keyOf(old) !== null && !keys.has(keyOf(old))) old.remove();
  }
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (old.nodeName === node.nodeName && keyOf(old) === keyOf(node)) patchNode(old, node);
    else if (keyOf(old) !== null) old.before(node);
    else old.replaceWith(node);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
}

/**
 * @param {Node} old
 * @param {Node} node
 */
function patchNode(old, node) {
  if (!(old instanceof Element && node instanceof Element)) {
    if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    // Whether a <details> is open is the reader's choice.
    if (!node.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) !== value && name !== "open") old.setAttribute(name, value);
  }
  listen(old, handlers.get(node) ?? {});
  patchChildren(old, [...node.childNodes]);
}

/** @param {Node} node */
function keyOf(node) {
  return node instanceof Element ? node.getAttribute("data-key") : null;
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 * @returns {E}
 */
function fill(element, attributes, children) {
  /** @type {Record<string, Handler>} */
  const events = {};
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") events[name] = value;
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value != null) element.setAttribute(name, String(value));
  }
  listen(element, events);
  for (const node of nodes(children)) element.append(node);
  return element;
}

/**
 * @param {Element} element
 * @param {Record<string, Handler>} events
 */
function listen(element, events) {
  handlers.set(element, events);
  for (const name of Object.keys(events)) element.addEventListener(name, dispatch);
}

/** @param {Event} event */
function dispatch(event) {
  if (event.currentTarget) handlers.get(event.currentTarget)?.[event.type]?.(event);
}

/**
 * @param {Child[]} children
 * @returns {Node[]}
 */
function nodes(children) {
  return children.flat(3).flatMap((child) => {
    if (child instanceof Node) return [child];
    return child === false || child == null ? [] : textNodes(String(child), "");
  });
}

/**
 * @param {string} text
 * @param {string} kept The invisible characters that are not spelled out.
 * @returns {Node[]}
 */
function textNodes(text, kept) {
  return text.split(INVISIBLE).flatMap((part, index) => {
    if (part === "") return [];
    const isPlain = index % 2 === 0 || kept.includes(part);
    return [isPlain ? document.createTextNode(part) : h("span", { class: "escape" }, spell(part))];
  });
}

/** @param {string} character */
function spell(character) {
  const short = { "\n": "\\n", "\r": "\\r", "\t": "\\t" }[character];
  return short ?? `U+${character.codePointAt(0)?.toString(16).toUpperCase().padStart(4, "0")}`;
}
