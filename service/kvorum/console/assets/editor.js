// The editor of a key's value. What was typed outlasts a visit to another view.
// Save and Ctrl+Enter always name the value with which the edit began, so they never replace another one.

import { h } from "./dom.js";
import { MAYBE_OWN, banner, button, card, consent, submitOnCtrlEnter } from "./parts.js";
import { fits, notify, state, warn, write } from "./state.js";
import { fate, keeps, ttlFields, ttlOf } from "./ttl.js";
import { FORMS, bare, draftOf, obstacle, toStore, tooLarge, valueBox } from "./value.js";

const FATES = { expired: "This key has expired.", deleted: "This key was deleted." };

const option = (text, props) => h("label.check", h("input", { type: "checkbox", ...props }), text);
const canSend = (page, { tag, form, text }) => fits({ ...page.which, tag, form, text: bare(form, text) });

export function openEditor(page, value, form) {
  const draft = draftOf(value, form);
  const editor = { form, tag: value.tag, draft, text: draft, wasToEnd: page.wasToEnd, error: null, conflict: null, isSaving: false };
  const why = obstacle(value, form) || (!canSend(page, editor) && tooLarge(form));
  if (why) return warn({ text: why });
  state.editors.set(page.id, editor);
  state.draw();
}

function leave(page) {
  state.editors.delete(page.id);
  state.draw();
  document.getElementById("edit")?.focus();
}

async function save(page, editor, fields) {
  if (editor.isSaving) return;
  Object.assign(editor, { isSaving: true, error: null });
  state.draw();
  const { form, text } = editor;
  try {
    await write("save", { ...page.which, form, text: toStore(form, text), any_form: editor.allowsAnyForm, ...fields }).finally(page.key.load);
    leave(page);
    notify("Saved.");
  } catch (error) {
    editor[error.code === "conflict" ? "conflict" : "error"] = error;
    editor.isOtherForm ||= error.code === "form";
    editor.isUnsure ||= error.code === "unknown";
    if (page.signal.aborted || !state.editing) warn(error); // the editor is out of sight
  }
  editor.isSaving = false;
  state.draw();
}

export function editorCard(page) {
  const editor = state.editors.get(page.id);
  function onsubmit(event) {
    event.preventDefault();
    return save(page, editor, { tag: editor.tag, ...(editor.text === editor.draft && { untouched: true, text: null }) });
  }
  function oninput(event) {
    editor.text = event.target.value;
    editor.isTooLarge = !canSend(page, editor);
    state.draw();
  }
  const mounted = (node) => ((node.value = editor.text), node.focus());
  const { value } = page.key.data;
  const [tag, since] = editor.conflict ? [editor.conflict.value?.tag, "again since you pressed Save"] : [editor.tag, "since you began"];
  const news = !page.key.error && !editor.isSaving && value?.tag !== tag && (value ? changed(editor, since) : gone(page));
  return card(`Edit as ${FORMS[editor.form]}`, null,
    h("div.stack.padded", { key: editor },
      h("form.stack", { onsubmit },
        h("textarea.mono", { rows: 14, spellcheck: "false", "aria-label": "Value", readonly: editor.isSaving, oninput, onkeydown: submitOnCtrlEnter, mounted }),
        h("div.tools.end",
          button(editor.conflict ? "Discard mine" : "Cancel", () => leave(page), { disabled: editor.isSaving }), h("button.primary", "Save"))),
      value && h("small.muted", keeps(page.key)),
      h("div.stack.close", { role: "alert" },
        editor.isTooLarge && banner("warning", tooLarge(editor.form)),
        editor.error && banner("critical", editor.error.text),
        editor.isOtherForm && option(`Let me save any ${FORMS[editor.form]} here: this key's programs can read it`,
          { checked: editor.allowsAnyForm, onchange: ({ target }) => (editor.allowsAnyForm = target.checked) }),
        editor.conflict && conflictForm(page, editor),
        news && banner("warning", news))));
}

/** Nothing tells who has changed a key: it may be this user, in a dialog or in another tab. */
const changed = (editor, when) => `This key has changed ${when}.${editor.isUnsure ? MAYBE_OWN : ""}`;
const gone = (page) => FATES[fate(page.key.data)] ?? "This key has expired or was deleted.";

/** Only its box and its button together replace the value that it shows. Each conflict has a new form, with an empty box. */
function conflictForm(page, editor) {
  const theirs = editor.conflict.value;
  function onsubmit(event) {
    event.preventDefault();
    const typed = Object.fromEntries(new FormData(event.target));
    return save(page, editor, { tag: theirs?.tag, force: "force" in typed, ...ttlOf(typed) });
  }
  const isForEver = () => !editor.wasToEnd && !page.wasToEnd && fate(page.key.data) !== "expired";
  return h("form.stack.close", { key: editor.conflict, onsubmit, mounted: (node) => node.scrollIntoView({ block: "nearest" }) },
    theirs
      ? [banner("critical", changed(editor, "meanwhile"), " Nothing was written. When you pressed Save, the key held:"), valueBox(theirs, theirs.form, "Their value")]
      : [banner("critical", page.key.data.value ? "This key was gone when you pressed Save." : gone(page), " Nothing was written. To store the key again, say how long it lives."), ttlFields(isForEver())],
    consent(theirs ? "Replace this value with mine" : "Store the key again"),
    theirs && option("Also replace any later value, such as that of a busy counter", { name: "force" }),
    h("div.tools.end", h("button.danger", "Save mine anyway")));
}
