// Makes and updates elements. Strings become text nodes, so nothing that a user wrote is ever parsed as markup.

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value || value === 0) element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...present(children));
  return element;
}

const present = children => children.flat(Infinity).filter(child => child || child === 0);

// h returns an HTML element. Attributes and children that are false, empty or undefined are left out.
export const h = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

// svg is h for SVG.
export const svg = (tag, attributes = {}, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

export const byID = id => document.getElementById(id);

// update gives an element new children. It keeps the nodes that stay, and with them focus, selection and scrolling.
// An element with data-key is only reused for the same key, so that the focus never moves to another row.
export function update(parent, ...children) {
  const wanted = present(children).map(child => child instanceof Node ? child : new Text(child));
  const keys = new Set(wanted.map(keyOf));
  const keyed = new Map();
  for (const old of [...parent.children].filter(keyOf)) {
    if (keys.has(keyOf(old))) keyed.set(keyOf(old), old);
    else old.remove();
  }
  let at = parent.firstChild;
  for (const node of wanted) {
    const key = keyOf(node);
    const old = key ? keyed.get(key) : at && !keyOf(at) && at.nodeName === node.nodeName && at;
    keyed.delete(key);
    if (old) copy(old, node);
    if (old && old === at) at = at.nextSibling;
    else parent.insertBefore(old || node, at);
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

const keyOf = node => node.dataset?.key;

function copy(old, node) {
  if (old.isEqualNode(node)) return;
  if (node instanceof Text) {
    old.data = node.data;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (!node.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const {name, value} of node.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  update(old, [...node.childNodes]);
}
