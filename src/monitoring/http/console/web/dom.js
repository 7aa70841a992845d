// Builds and updates elements. Strings only ever become text nodes or attribute values, never markup.

/** @typedef {Node | string | null | undefined | false} Child */
/** @typedef {Record<string, string | number | boolean | undefined>} Attributes */

/** Control characters, and the characters that reorder the text around them. */
const INVISIBLE = /(?!\n)[\p{Cc}\p{Bidi_Control}]/gu;

/**
 * @param {Child[]} children
 * @returns {Node[]}
 */
function nodes(children) {
  /** @param {string} character */
  const escaped = (character) => `\\u{${character.charCodeAt(0).toString(16)}}`;
  return children.flatMap((child) =>
    typeof child === "string" ? document.createTextNode(child.replace(INVISIBLE, escaped)) : child || [],
  );
}

/**
 * @template {Element} T
 * @param {T} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 * @returns {T}
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : String(value));
  }
  element.append(...nodes(children));
  return element;
}

/**
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Attributes} attributes
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[K]}
 */
export function html(tag, attributes, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes} attributes
 * @param {...Child} children
 * @returns {SVGElement}
 */
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * @param {string} id
 * @returns {HTMLElement}
 */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no element ${id}`);
  return element;
}

/** @type {(node: Node) => string | null} */
const keyOf = (node) => (node instanceof Element ? node.getAttribute("data-key") : null);

/**
 * Gives `parent` these children. Existing nodes are reused, so focus, selection and scrolling survive a refresh.
 * An element with a `data-key` is reused only for the same key, also when others come and go before it.
 * @param {Element} parent
 * @param {...Child} children
 * @returns {void}
 */
export function render(parent, ...children) {
  const wanted = nodes(children);
  const keys = new Set([null, ...wanted.map(keyOf)]);
  for (const child of [...parent.children]) if (!keys.has(keyOf(child))) child.remove();
  wanted.forEach((next, index) => {
    const current = parent.childNodes[index];
    if (!current) parent.append(next);
    else if (keyOf(current) !== keyOf(next)) current.before(next);
    else if (current.nodeName !== next.nodeName) current.replaceWith(next);
    else if (current instanceof Element && next instanceof Element) update(current, next);
    else if (current.nodeValue !== next.nodeValue) current.nodeValue = next.nodeValue;
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
}

/**
 * @param {Element} current
 * @param {Element} next
 * @returns {void}
 */
function update(current, next) {
  if (current.isEqualNode(next)) return;
  for (const name of current.getAttributeNames()) {
    // The user decides whether a <details> is open.
    if (!next.hasAttribute(name) && name !== "open") current.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) current.setAttribute(name, value);
  render(current, ...next.childNodes);
}

/** @typedef {"good" | "warning" | "error" | "accent" | "second" | "neutral"} Tone */

/**
 * @param {Tone} tone
 * @param {string} text
 * @returns {HTMLElement}
 */
export function badge(tone, text) {
  return html("span", { class: `badge ${tone}` }, text);
}

/**
 * A button that starts the action `name` on a member or location.
 * @param {string} name
 * @param {string} label
 * @param {string | number} [target]
 * @returns {HTMLElement}
 */
export function actionButton(name, label, target) {
  return html("button", { "data-key": name, "data-action": name, "data-target": target }, label);
}

/**
 * @param {string[]} columns
 * @param {{id: string, cells: Child[][]}[]} rows
 * @returns {HTMLElement}
 */
export function table(columns, rows) {
  const head = html("tr", {}, ...columns.map((name) => html("th", { scope: "col" }, name)));
  const body = rows.map(({ id, cells }) =>
    html("tr", { id, "data-key": id }, ...cells.map((cell, index) => html("td", { "data-label": columns[index] }, ...cell))),
  );
  return html("table", {}, html("thead", {}, head), html("tbody", {}, ...body));
}

/**
 * @param {...Child} children
 * @returns {HTMLElement}
 */
export function placeholder(...children) {
  return html("p", { class: "empty" }, ...children);
}
