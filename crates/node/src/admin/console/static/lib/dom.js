// Describes elements as plain objects, and updates the document in place to match them.
//
// Strings only ever become text nodes or attribute values, so data is never parsed as markup.
// Elements that stay are not recreated, so a refresh keeps the focus, typed text and scroll positions.

/**
 * Attributes by name, with these exceptions: `onclick` and the like are handlers, `key` identifies an
 * element among its siblings, and `update` is called with the element each time it is rendered.
 * @typedef {{ key?: string | number, update?: (element: any) => void, [name: string]: unknown }} Props
 * @typedef {{ tag: string, props: Props, children: (View | string)[] }} View
 * @typedef {View | string | number | false | null | undefined} Leaf
 * @typedef {Leaf | readonly (Leaf | readonly Leaf[])[]} Content
 */

const SVG_TAGS = new Set(['svg', 'path']);

/** @type {WeakMap<Node, View>} */
const rendered = new WeakMap();

/**
 * Describes an element.
 * @param {string} selector A tag with optional classes, such as `td.number`.
 * @param {Props} [props]
 * @param {Content[]} children
 * @returns {View}
 */
export function h(selector, props = {}, ...children) {
  const [tag, ...classes] = selector.split('.');
  const names = [...classes, props.class].filter(Boolean).join(' ');
  return { tag, props: { ...props, class: names || undefined }, children: flatten(children) };
}

/**
 * Absent content becomes an empty text node, so that its siblings keep their positions.
 * @param {Content[]} content
 */
function flatten(content) {
  return content.flat(2).map((leaf) => {
    if (leaf === false || leaf === null || leaf === undefined) return '';
    return typeof leaf === 'number' ? String(leaf) : leaf;
  });
}

/**
 * Makes `content` the children of `parent`.
 * @param {Element} parent
 * @param {Content[]} content
 */
export function render(parent, ...content) {
  const focused = document.activeElement;
  renderChildren(parent, flatten(content));
  // An element loses the focus when it is moved among its siblings.
  if (focused instanceof HTMLElement && focused.isConnected && focused !== document.activeElement) {
    focused.focus({ preventScroll: true });
  }
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} children
 */
function renderChildren(parent, children) {
  /** @type {(view: View | string | undefined, index: number) => string} */
  const identity = (view, index) => {
    if (typeof view !== 'object') return `text ${index}`;
    return view.props.key === undefined ? `${view.tag} ${index}` : `${view.tag}#${view.props.key}`;
  };
  const old = new Map([...parent.childNodes].map((node, index) => [identity(rendered.get(node), index), node]));
  const nodes = children.map((child, index) => {
    const id = identity(child, index);
    const node = old.get(id);
    old.delete(id);
    if (typeof child !== 'string') return renderElement(/** @type {Element | undefined} */ (node), child);
    const text = node ?? document.createTextNode('');
    if (text.textContent !== child) text.textContent = child;
    return text;
  });
  const kept = new Set(nodes);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  nodes.forEach((node, index) => {
    const present = parent.childNodes[index] ?? null;
    if (present !== node) parent.insertBefore(node, present);
  });
}

/**
 * @param {Element | undefined} existing
 * @param {View} view
 */
function renderElement(existing, view) {
  const element =
    existing ??
    (SVG_TAGS.has(view.tag)
      ? document.createElementNS('http://www.w3.org/2000/svg', view.tag)
      : document.createElement(view.tag));
  const before = rendered.get(element)?.props ?? {};
  for (const name of Object.keys({ ...before, ...view.props })) {
    const value = view.props[name];
    if (name === 'key' || name === 'update' || value === before[name]) continue;
    if (name.startsWith('on')) Reflect.set(element, name, value ?? null);
    else if (value === undefined || value === null || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? '' : String(value));
  }
  rendered.set(element, view);
  // A custom element manages its own children.
  if (!view.tag.includes('-')) renderChildren(element, view.children);
  view.props.update?.(element);
  return element;
}

/**
 * Finds an element that is known to exist.
 * @param {string} selector
 * @param {ParentNode} [within]
 */
export function find(selector, within = document) {
  const element = within.querySelector(selector);
  if (!(element instanceof HTMLElement)) throw new Error(`there is no element ${selector}`);
  return element;
}
