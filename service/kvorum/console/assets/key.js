// One key: its value, its time to live, and its earlier values.

import { h } from "./dom.js";
import { editorCard, openEditor } from "./editor.js";
import { EVENT_TONES, breadcrumbs, tableNote } from "./keys.js";
import { action, badge, banner, button, bytes, card, confirm, consent, duration, empty, heading, link, loaded, names, preview, table } from "./parts.js";
import { ask, follow, notify, resource, state, warn, write } from "./state.js";
import { fate, keeps, timeLeft, ttlFields, ttlOf } from "./ttl.js";
import { FORMS, valueBox } from "./value.js";

const VALUES_SHOWN = 20;

export function keyView({ key, family }, signal) {
  const which = { key, family };
  const page = { which, signal, id: `${key} ${family ?? ""}`, chosen: null, isFar: false, wasToEnd: false };
  // The value and its history are of one version, and are shown together. Only the first value does not wait for that.
  page.key = resource(async () => {
    const known = page.key.data;
    const found = await ask("key", which);
    page.wasToEnd ||= found.ttl_s !== null || found.lease !== null;
    if (known) return { ...found, history: await historyUntil(page, found.version, known.history) };
    setTimeout(page.key.load);
    return found;
  });
  follow(signal, page.key, which);
  const draw = (data) => [
    breadcrumbs(data, family),
    tableNote(data.table),
    data.entry && h("p.entry-of", "Index entry of ", h("a", { href: link("key", { key: data.entry.record }) }, h("bdi.mono", data.entry.text))),
    h("div.split.even", valueCard(page, data), historyCard(page, data)),
    data.value && data.delete_command && deleteCard(data.delete_command),
  ];
  const tools = () => page.key.data?.value && [
    action("Change TTL", () => expire(page)),
    action("Delete key", () => remove(page), { class: "danger" }),
  ];
  return { main: page.key, draw: () => [heading("Key", "", tools()), loaded(page.key, draw)] };
}

/** The key's values up to a version, the newest first and without a gap. Those that are known are not asked for again. */
async function historyUntil(page, until, known) {
  const far = page.isFar;
  const found = await ask("history", { ...page.which, far, until, after: known?.far === far ? known.until : 0 });
  const isNew = ({ type }) => type !== "before" || !known.values.length;
  const values = (found.joins ? [...found.values.filter(isNew), ...known.values] : found.values)
    .map((event, place, all) => ({ ...event, last: place ? all[place - 1].version - 1 : until }))
    .filter(({ last }) => last >= found.watermark);
  return { far, until, values: values.slice(0, VALUES_SHOWN), complete: (found.joins ? known : found).complete };
}

const copyButton = (title, text) => isSecureContext &&
  button(title, () => navigator.clipboard.writeText(text).then(() => notify("Copied."), (error) => warn({ text: error.message })));

const deleteCard = (command) =>
  card("To delete this record", copyButton("Copy the command", command),
    h("pre.value-box", { tabindex: 0, role: "group", "aria-label": "Command" }, command));

function valueCard(page, { value, ttl_s: ttl, lease }) {
  if (state.editing && state.editors.has(page.id)) return editorCard(page);
  if (!value) return card("Value", null, empty("There is no such key", "The key was deleted, has expired, or was never written."));
  const form = value.forms[page.chosen] == null ? value.form : page.chosen;
  const choose = (name) => () => ((page.chosen = name), state.draw());
  const edit = () => openEditor(page, value, form);
  const fact = (name, text) => h("div", h("dt.muted", name), h("dd", text));
  const tabs = h("div.tabs", { role: "group", "aria-label": "Show as" }, Object.entries(FORMS).filter(([name]) => name in value.forms).map(([name, title]) =>
    button(title, choose(name), { "aria-pressed": name === form, disabled: value.forms[name] === null })));
  return card("Value", [tabs, !value.cut && copyButton("Copy", value.forms[form]), action("Edit", edit, { class: "primary", id: "edit" })],
    valueBox(value, form),
    h("dl.facts",
      fact("Size", bytes(value.size) + (value.cut ? "; only the first 128 KiB are shown" : "")),
      fact("Time to live", lease ? "that of its lease" : ttl === null ? "none" : timeLeft(page.key)),
      fact("Lease", lease ? `${lease}, ${duration(ttl)}` : "none")));
}

/** Versions have no times, but the leader notes its latest one every few seconds. */
function written(version) {
  const { versions, step_s: step, silent } = state.cluster.data ?? {};
  if (!versions?.length || silent) return "–";
  const place = versions.findIndex(([, latest]) => latest >= version);
  if (place < 0) return versions.at(-1)[0] < 3 * step ? "just now" : "–";
  const [age] = versions[place];
  return `${versions[place - 1]?.[0] - age < 3 * step ? "" : "over "}${duration(age)} ago`;
}

function historyCard(page, { value, history }) {
  if (!history) return card("History", null, h("p.muted.loading", "Loading…"));
  const { values, complete } = history;
  const kept = state.cluster.data?.retention_s;
  const row = (event, place) => ({
    key: event.version,
    cells: [
      h("span.mono", { title: `version ${event.version}` },
        event.type === "before" ? "earlier" : "…" + String(event.version).slice(-6)),
      h("span.muted", event.type === "before" ? "–" : written(event.version)),
      event.size === undefined
        ? badge(EVENT_TONES[event.type], event.type)
        : button(preview({ ...event, preview: event.differs || event.preview }), () => look(page, event), { class: "plain", title: "Show all of it" }),
      event.size !== undefined && (!place && value ? badge("info", "current") : action("Put this back", () => look(page, event))),
    ],
  });
  const further = () => ((page.isFar = true), page.key.load());
  const isFull = values.length === VALUES_SHOWN;
  return card("History", null, h("div.stack",
    values.length
      ? table(["Version.tight", "Written.tight", "Value.wide", "Actions.num.bare"], values.map(row))
      : empty("No earlier values", "The history has no earlier value of this key."),
    h("p.muted.foot",
      values.some((event) => event.differs) && "Click a change to see the whole value. ",
      kept && `A replaced value is kept for ${duration(kept)} (mvcc.retention_seconds). `,
      isFull ? `The latest ${VALUES_SHOWN}.` : complete ? "The history has no older values." : "Older values were not searched. ",
      !isFull && !complete && !history.far && button("Look further back", further))));
}

/** What a dialog does: change the key, unless it differs from what is shown now. A key that never rests needs a consent. */
function change(page, name, fields, done) {
  const { value } = page.key.data;
  function offerForce(error) {
    const more = error.value && h("div.stack.close", { key: error },
      h("p", "At that moment, the key held:"), valueBox(error.value, error.value.form, "Present value"),
      consent("Do it anyway, whatever the key holds by then", "force"));
    throw { ...error, more };
  }
  return async (typed) => {
    const request = { ...page.which, ...fields, ...ttlOf(typed), tag: value?.tag, force: "force" in typed };
    await write(name, request).catch(offerForce).finally(page.key.load);
    return done;
  };
}

/** Show an earlier value, and offer to put it back if edits are allowed. */
async function look(page, { version, last }) {
  const { data } = page.key;
  const putBack = change(page, "put-back", { version, last }, "The value was put back.");
  const end = data.value
    ? h("p.muted", keeps(page.key))
    : [h("p.muted", "The history has no time to live and no lease."), ttlFields(!page.wasToEnd && fate(data) !== "expired")];
  const value = await ask("earlier", { ...page.which, version, last }).catch(warn);
  if (!value) return;
  const content = [
    h("p", names(data.path), ` held ${bytes(value.size)} at version ${version}:`),
    valueBox(value, value.form, "Earlier value"),
    state.editing && end,
  ];
  return confirm(state.editing ? "Put this value back?" : "An earlier value", state.editing && "Put back", content, putBack);
}

function expire(page) {
  const { path, lease, seen, ttl_s: ttl } = page.key.data;
  const content = [
    h("p", names(path), lease ? ` ends with lease ${lease}.` : ttl === null ? " has no time to live." : ` has ${timeLeft(page.key)} left.`),
    lease && banner("warning", "The key will leave its lease. It will then stay when its program ends, and a lock that it stands for will stay taken."),
    ttlFields(false),
  ];
  return confirm("Change the time to live?", "Change", content, change(page, "expire", seen, "The time to live was changed."));
}

function remove(page) {
  const content = h("p", names(page.key.data.path), " will be deleted. You can put its value back for as long as history has it.");
  return confirm("Delete this key?", "Delete", content, change(page, "delete", {}, "The key was deleted."));
}
