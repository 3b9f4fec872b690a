// Formats, and the pieces that several views are made of.

import { h } from "./dom.js";
import { notify, state, warn } from "./state.js";

export const count = (number) => (number == null ? "–" : number.toLocaleString("en"));
export const rounded = (number) => number.toLocaleString("en", { maximumFractionDigits: number < 1 ? 2 : number < 100 ? 1 : 0 });
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

export function bytes(size) {
  if (size == null) return "–";
  const power = Math.min(4, Math.floor(Math.log2(size || 1) / 10));
  return `${rounded(size / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(seconds) {
  if (seconds == null) return "–";
  const whole = Math.max(0, Math.round(seconds));
  for (const [unit, size, lower, part] of [["d", 86400, "h", 3600], ["h", 3600, "min", 60], ["min", 60, "s", 1]]) {
    const rest = Math.floor((whole % size) / part);
    if (whole >= size) return `${count(Math.floor(whole / size))} ${unit}` + (rest ? ` ${rest} ${lower}` : "");
  }
  return `${whole} s`;
}

const ICONS = {
  cluster: "M12 3a2.5 2.5 0 1 0 .01 0M5 16a2.5 2.5 0 1 0 .01 0M19 16a2.5 2.5 0 1 0 .01 0M10.8 7.8l-4.6 8.4M13.2 7.8l4.6 8.4M7.5 18.5h9",
  keys: "M8 11a4.5 4.5 0 1 0 .01 0M11.2 12.3 20 3.5M16.5 7l3 3",
  folder: "M3 7a2 2 0 0 1 2-2h4l2 2.5h8a2 2 0 0 1 2 2V17a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z",
  locks: "M6 11h12v9H6zM8.5 11V7.5a3.5 3.5 0 0 1 7 0V11",
  leases: "M12 5a8 8 0 1 0 .01 0M12 9v4l2.5 2M10 2h4",
  queues: "M4 6h16M4 12h16M4 18h9M17 15.5l3 2.5-3 2.5",
  tasks: "M5 4h14a1 1 0 0 1 1 1v14a1 1 0 0 1-1 1H5a1 1 0 0 1-1-1V5a1 1 0 0 1 1-1zM8 12.3l2.8 2.8 5.2-6",
  caches: "M13 3 5 13.5h6L10 21l9-11h-6.5z",
  space: "M12 3a9 9 0 1 0 .01 0M12 3v9l7 5.6",
  top: "M3 12h4l2.5-7 5 14 2.5-7h4",
  runbooks: "M5 19V5a2 2 0 0 1 2-2h12v14H7a2 2 0 0 0 0 4h12M9 8h6",
  alert: "M12 3.5 2.5 20h19zM12 10v4.5M12 17.2v.1",
  theme: "M20 14.5A8.5 8.5 0 1 1 9.5 4 7 7 0 0 0 20 14.5z",
};

export const icon = (name) => h("svg.icon", { viewBox: "0 0 24 24", "aria-hidden": true }, h("path", { d: ICONS[name] }));
export const badge = (tone, text) => h("span.badge", { class: tone }, text);
export const empty = (title, ...text) => h("div.empty", h("strong", title), h("p", text));
export const button = (text, onclick, more) => h("button", { type: "button", onclick, ...more }, text);
export const banner = (tone, ...content) => h("div.banner", { class: tone }, icon("alert"), h("div", content));

/** A button that changes data; it is there only while edits are allowed. */
export const action = (text, onclick, more) => state.editing && button(text, onclick, more);

/** A sentence about the switch, for those who could use it. */
export const editsHint = (purpose) => state.isWritable && !state.editing && ` Allow edits to ${purpose}.`;

/** The address of a view. What follows the # stays in the browser, and so out of every log. */
export function link(view, fields = {}) {
  const query = new URLSearchParams(Object.entries(fields).filter(([, value]) => value)).toString();
  return `#/${view}${query && "?"}${query}`;
}

/** Open a view; anew, if it is the one that is shown. */
export function visit(address) {
  if (location.hash === address) dispatchEvent(new HashChangeEvent("hashchange"));
  else location.hash = address;
}

export const heading = (title, text, ...tools) =>
  h("div.heading", h("div", h("h1", { tabindex: -1 }, title), text && h("p.muted", text)), h("div.tools", tools));

export const card = (title, tools, ...content) =>
  h("section.card", title && h("div.card-head", h("h2", title), h("div.tools", tools)), content);

/** Columns are "Title", "Title.class", or [a user's text]. On a narrow screen, each row becomes a block with the titles as labels. */
export function table(columns, rows) {
  const split = columns.map((column) => (Array.isArray(column) ? column : column.split(".")));
  const cell = (content, place) =>
    h("td", { class: split[place].slice(1).join(" "), "data-label": split[place][0] }, content);
  return h("table",
    h("thead", h("tr", split.map(([title, ...classes]) => h("th", { scope: "col", class: classes.join(" ") }, h("span", title))))),
    h("tbody", rows.map(({ cells, ...props }) => h("tr", props, cells.map(cell)))));
}

/** The names on the way to a key. A string has quotes if it is empty or could be taken for a number. */
export const names = (path) =>
  h("span.names", path.map((step, place) => [
    place > 0 && path[place - 1].type !== "raw" && h("span.separator", "/"),
    h("bdi", { class: "type-" + step.type, title: step.type === "raw" ? "bytes" : step.type },
      step.type === "str" && /^(-?\d+(\.\d+)?)?$/.test(step.name) ? `"${step.name}"` : step.name),
  ]));

/** A task's name, which breaks only between its words. */
export const taskName = (name) => h("bdi.words", name.split(/(?<=[._:/-])/).map((word) => [word, h("wbr")]));

export const preview = (row) => row.size !== undefined && h("bdi.preview", { class: row.binary && "binary" }, row.preview);

/** When a key ends, as of a resource. */
export function lifetime(row, found) {
  if (row.lease) return h("span.badge.info", { title: `lease ${row.lease}` }, "lease");
  return row.ttl_s != null && badge("warning", duration(row.ttl_s - found.age()));
}

/** A resource's content; or why there is none; or both, if it is stale. */
export function loaded(found, draw) {
  const { data, error } = found;
  const refusal = { hidden: "No data is shown here", denied: "You have no permission to see this" }[error?.code];
  if (refusal) return card(null, null, empty(refusal, error.text));
  const outage = found !== state.cluster && found.isPassing() && state.cluster.data?.problems.find(({ level }) => level === "critical");
  const why = outage && [" ", h("a", { href: link("cluster") }, "See what is wrong")];
  return h("div.stack",
    error && banner("warning", error.text, data && ` What you see is stale: ${duration(found.age())} old.`, why),
    data ? h("div.stack", { class: error && "stale" }, draw(data)) : !error && h("p.muted.loading", "Loading… ", outage?.text, why));
}

/** By the address of a page, that of the page before it. A list is read only forwards, so a bookmarked page has none. */
const pageBefore = new Map();

/** Leads to the first page, the one before, and the next. */
export function pager(view, fields, next, text = "Next page") {
  const [before, href] = [pageBefore.get(location.hash), link(view, { ...fields, from: next })];
  return (fields.from || next) && h("div.pager",
    fields.from && h("a.button", { href: link(view, { ...fields, from: null }) }, "First page"),
    before && button("Back", () => visit(before)),
    next && h("a.button", { href, onclick: () => void pageBefore.set(href, location.hash) }, text));
}

export const field = (label, control, hint) => h("label.field", h("span", label), control, hint && h("small.muted", hint));

/** A choice that a form needs before its button acts. Clicks at one place cannot both make it and press that button. */
export const consent = (text, name) => h("label.check", h("input", { type: "checkbox", name, required: true }), text);

export const submitOnCtrlEnter = (event) =>
  void (event.key === "Enter" && (event.ctrlKey || event.metaKey) && event.target.form?.requestSubmit());

/** Follows a refusal, if the outcome of an earlier try is unknown. */
export const MAYBE_OWN = " Your own earlier try may be the cause.";

let pressed = null;
addEventListener("pointerdown", (event) => (pressed = event), true);
addEventListener("keydown", () => (pressed = null), true);
const lastPressed = () => pressed && document.elementFromPoint(pressed.clientX, pressed.clientY);

/**
 * Ask before a change; without a verb, only show. `act` gets the form's fields, and gives the notice; what it throws is shown,
 * with the fields in its `more`, if it has any.
 * The promise lasts until the dialog is closed and its request has ended, so a button that returns it rests that long.
 * A dialog whose verb comes up under the pointer also needs a consent, or the click that opened it could be repeated on that verb.
 */
export function confirm(title, verb, content, act) {
  const dialog = { node: null, error: null, request: null, isUnsure: false, needsConsent: false };
  const close = () => dialog.node.close();
  async function send(fields) {
    try {
      const notice = await act(fields);
      close();
      notify(notice);
    } catch (error) {
      dialog.error = { ...error, text: error.text + (dialog.isUnsure && error.code !== "unknown" ? MAYBE_OWN : "") };
      dialog.isUnsure ||= error.code === "unknown";
      dialog.node.isConnected ? state.draw() : warn(dialog.error);
    }
  }
  function submit(event) {
    event.preventDefault();
    return (dialog.request = send(Object.fromEntries(new FormData(event.target))));
  }
  function mounted(node) {
    (dialog.node = node).showModal();
    dialog.needsConsent = lastPressed()?.matches("dialog button:not([type])");
    state.draw();
  }
  return new Promise((end) => {
    function onclose() {
      state.dialog = null;
      state.draw();
      end(dialog.request);
    }
    state.dialog = () =>
      h("dialog", { key: dialog, "aria-labelledby": "question", mounted, onclose },
        h("form.stack", { onsubmit: submit },
          h("h2", { id: "question" }, title),
          h("div.stack", content),
          h("div", { role: "alert" }, dialog.error && banner("critical", dialog.error.text)),
          dialog.error?.more,
          dialog.needsConsent && consent("Yes, I am sure"),
          h("div.tools.end", button(verb ? "Go back" : "Close", close),
            verb && h("button", { class: /^(Delete|Discard)/.test(verb) ? "danger" : "primary" }, verb))));
    state.draw();
  });
}
