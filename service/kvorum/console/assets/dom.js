// Views describe elements with `h`; `patch` changes the page to match, so focus, selection and typed text stay.
// Strings only ever become text nodes and attribute values: nothing here parses markup.

const SVG = "http://www.w3.org/2000/svg";

/** An element such as "td.num.muted". A property `key` says that it is the same one wherever it stands. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const first = children[0];
  const props = first?.constructor === Object && !first.tag ? { ...children.shift() } : {};
  props.class = [...classes, props.class].filter(Boolean).join(" ") || null;
  return { tag, props, children: flat(children) };
}

/** What is left out keeps its place as an empty text, so that its neighbours keep theirs. */
const flat = (children) => children.flat(Infinity).map((each) => (each?.tag ? each : each || each === 0 ? String(each) : ""));

export function patch(parent, children) {
  const wanted = flat(children);
  const keys = new Set(wanted.map((each) => each.props?.key));
  const keyed = new Map();
  for (const node of [...parent.childNodes]) {
    const key = node.drawn?.props.key;
    if (key !== undefined) keys.has(key) ? keyed.set(key, node) : node.remove();
  }
  wanted.forEach((each, place) => {
    const there = parent.childNodes[place];
    const isFree = there && there.drawn?.props.key === undefined;
    let node = each.props?.key === undefined ? isFree && there : keyed.get(each.props.key);
    keyed.delete(each.props?.key);
    if (!node || (each.tag ? node.drawn?.tag !== each.tag : node.nodeType !== Node.TEXT_NODE)) node = create(parent, each);
    if (node !== there) isFree ? there.replaceWith(node) : parent.insertBefore(node, there ?? null);
    if (each.tag) update(node, each);
    else if (node.data !== each) node.data = each;
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function create(parent, { tag }) {
  if (!tag) return document.createTextNode("");
  return tag === "svg" || parent.namespaceURI === SVG ? document.createElementNS(SVG, tag) : document.createElement(tag);
}

/** A button or a form whose handler returns a promise rests until that has settled. `disabled` would take its focus. */
const oneAtATime = (handler) => async (event) => {
  const button = event.currentTarget.querySelector("button:not([type])") ?? event.currentTarget;
  if (button.hasAttribute("aria-disabled")) return event.preventDefault();
  const work = handler(event);
  if (!(work instanceof Promise)) return;
  button.setAttribute("aria-disabled", true);
  await work.finally(() => button.removeAttribute("aria-disabled"));
};

// A double click, or a key that is held, is one press: a quick answer may have put another button in that place.
function ignore(event) {
  event.preventDefault();
  event.stopPropagation();
}
addEventListener("click", (event) => event.detail > 1 && event.target.closest("button") && ignore(event), true);
addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.target.matches("button, input") && ignore(event), true);

function update(node, drawn) {
  const before = node.drawn?.props;
  for (const name of Object.keys({ ...before, ...drawn.props })) {
    const value = drawn.props[name];
    if (name === "key" || name === "mounted" || value === before?.[name]) continue;
    if (name === "checked") node.checked = value;
    else if (name === "onclick" || name === "onsubmit") node[name] = value ? oneAtATime(value) : null;
    else if (name.startsWith("on")) node[name] = value ?? null;
    else if (value == null || (value === false && !name.startsWith("aria-"))) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
  node.drawn = drawn;
  patch(node, drawn.children);
  if (!before && drawn.props.mounted) queueMicrotask(() => drawn.props.mounted(node));
}
