// One key: its value, an editor, and its earlier values.

import { h } from "./dom.js";
import { EVENT_TONES, breadcrumbs } from "./keys.js";
import { action, badge, banner, button, bytes, card, confirm, duration, empty, heading, loaded, names, preview, table } from "./parts.js";
import { ask, follow, insist, notify, resource, state } from "./state.js";
import { FORMS, draftOf, obstacle, valueBox } from "./value.js";

const VALUES_SHOWN = 20;

export function keyView({ key, family }, signal) {
  const which = { key, family };
  const page = { which, id: `${key} ${family ?? ""}`, chosen: null, isFar: false, later: [] };
  page.key = resource(async () => {
    const found = await ask("key", which);
    // Only now: changes are followed from this version on, and an older history would leave a gap.
    if (!page.history.askedAt) insist(signal, page.history);
    return found;
  });
  page.history = resource(() => ask("history", { ...which, far: page.isFar }));
  page.reload = () => Promise.all([page.key.load(), page.history.load()]);
  follow(signal, page.key, which, (news) => {
    page.later = [...news.events.reverse(), ...page.later].slice(0, VALUES_SHOWN);
    page.hasGaps ||= news.missed;
  });
  const draw = (data) => [breadcrumbs(data, family), h("div.split.even", valueCard(page, data), historyCard(page, data))];
  const tools = () => page.key.data?.value && action("Delete key", () => remove(page), { class: "danger" });
  return { main: page.key, draw: () => [heading("Key", "", tools()), loaded(page.key, draw)] };
}

function valueCard(page, { value, ttl_s: ttl, lease }) {
  if (state.editing && state.editors.has(page.id)) return editorCard(page, value);
  if (!value) return card("Value", null, empty("There is no such key", "The key was deleted, has expired, or was never written."));
  const form = value.forms[page.chosen] == null ? value.form : page.chosen;
  const choose = (name) => () => ((page.chosen = name), state.draw());
  function edit() {
    if (obstacle(value, form)) return notify(obstacle(value, form));
    const draft = draftOf(value, form);
    state.editors.set(page.id, { form, tag: value.tag, draft, text: draft, error: null });
    state.draw();
  }
  const copy = () => navigator.clipboard.writeText(value.forms[form]).then(() => notify("Copied."), (error) => notify(error.message));
  const fact = (name, text) => h("div", h("dt.muted", name), h("dd", text));
  const tabs = h("div.tabs", { role: "group", "aria-label": "Show as" }, Object.entries(FORMS).filter(([name]) => name in value.forms).map(([name, title]) =>
    button(title, choose(name), { "aria-pressed": name === form, disabled: value.forms[name] === null })));
  return card("Value", [tabs, isSecureContext && !value.cut && button("Copy", copy), action("Edit", edit, { class: "primary", id: "edit" })],
    valueBox(value, form),
    h("dl.facts",
      fact("Size", bytes(value.size) + (value.cut ? "; only the first 128 KiB are shown" : "")),
      fact("Time to live", lease ? "that of its lease" : ttl === null ? "none" : duration(ttl - page.key.age())),
      fact("Lease", lease ? `${lease}, ${duration(ttl)}` : "none")));
}

/**
 * It keeps the tag of the value with which it began, so a save does not replace one that its user has not seen.
 * What was typed outlasts a visit to another view.
 */
function editorCard(page, present) {
  const editor = state.editors.get(page.id);
  function leave() {
    state.editors.delete(page.id);
    state.draw();
    document.getElementById("edit")?.focus();
  }
  async function save(event) {
    event.preventDefault();
    const { text } = editor;
    try {
      if (text !== editor.draft || editor.isReplacing) await ask("save", { ...page.which, tag: editor.tag, form: editor.form, text });
      await page.reload();
      leave();
      notify("Saved.");
    } catch (error) {
      editor.error = error;
      if (error.code === "conflict") Object.assign(editor, { tag: error.value?.tag ?? "", isReplacing: true });
      state.draw();
    }
  }
  const oninput = (event) => (editor.text = event.target.value);
  const onkeydown = (event) => void (event.key === "Enter" && (event.ctrlKey || event.metaKey) && event.target.form.requestSubmit());
  const mounted = (node) => ((node.value = editor.text), node.focus());
  const theirs = editor.error?.value;
  return card(`Edit as ${FORMS[editor.form]}`, null,
    h("form.stack.padded", { key: editor, onsubmit: save },
      h("textarea.mono", { rows: 14, spellcheck: "false", "aria-label": "Value", oninput, onkeydown, mounted }),
      h("div.stack.close", { role: "alert" },
        editor.error
          ? banner("critical", editor.error.text, theirs && " It is now:")
          : (present?.tag ?? "") !== editor.tag && banner("warning", "Somebody has changed this key since you began."),
        theirs && valueBox(theirs, theirs.form, "Their value")),
      h("div.tools.end", button("Cancel", leave), h("button.primary", editor.isReplacing ? "Save mine anyway" : "Save"))));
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

function historyCard(page, { value }) {
  const kept = state.cluster.data?.retention_s;
  const draw = ({ values, complete, full }) => {
    const all = [...page.later.filter((event) => event.version > (values[0]?.version ?? 0)), ...values].slice(0, VALUES_SHOWN);
    const row = (event, place) => ({
      key: event.version,
      cells: [
        h("span.mono", { title: `version ${event.version}` },
          event.type === "before" ? "earlier" : "…" + String(event.version).slice(-6)),
        h("span.muted", event.type === "before" ? "–" : written(event.version)),
        event.size === undefined
          ? badge(EVENT_TONES[event.type], event.type)
          : button(preview(event), () => look(page, event), { class: "plain", title: "Show all of it" }),
        event.size !== undefined && (!place && value ? badge("info", "current") : action("Put this back", () => look(page, event))),
      ],
    });
    const further = () => ((page.isFar = true), page.history.load());
    return [
      all.length
        ? table(["Version.tight", "Written.tight", "Value.wide", "Actions.num.bare"], all.map(row))
        : empty("No earlier values", "The history has no earlier value of this key."),
      h("p.muted.foot",
        kept && `A replaced value is kept for ${duration(kept)} (mvcc.retention_seconds). `,
        full ? `The latest ${VALUES_SHOWN}.`
          : complete ? "The history has no older values." : "Older values were not searched. ",
        !full && !complete && !page.isFar && button("Look further back", further),
        page.hasGaps && " The key changes so fast that some values are left out."),
    ];
  };
  return card("History", null, loaded(page.history, draw));
}

/** Change the key unless it differs from what is shown now. */
function change(page, name, fields, done) {
  const tag = page.key.data.value?.tag;
  return async () => {
    await ask(name, { ...page.which, ...fields, tag }).finally(page.reload);
    return done;
  };
}

/** Show an earlier value, and offer to put it back if edits are allowed. */
async function look(page, { version }) {
  const putBack = change(page, "put-back", { version }, "The value was put back.");
  const value = await ask("earlier", { ...page.which, version }).catch((error) => notify(error.text));
  if (!value) return;
  const content = [
    h("p", names(page.key.data.path), ` held ${bytes(value.size)} at version ${version}:`),
    valueBox(value, value.form, "Earlier value"),
    state.editing && !page.key.data.value && banner("warning", "The key comes back without a time to live or a lease."),
  ];
  confirm(state.editing ? "Put this value back?" : "An earlier value", state.editing && "Put back", content, putBack);
}

function remove(page) {
  const content = h("p", names(page.key.data.path), " is deleted. You can put its value back for as long as history has it.");
  confirm("Delete this key?", "Delete", content, change(page, "delete", {}, "The key was deleted."));
}
