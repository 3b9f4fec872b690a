// A subspace: its keys and the subspaces below it, a search, and its changes as they happen.

import { h } from "./dom.js";
import {
  action, badge, banner, button, bytes, card, confirm, count, counted, empty, field, heading, icon, lifetime, link, loaded, names, pager,
  preview, submitOnCtrlEnter, table, visit,
} from "./parts.js";
import { ask, follow, loadUntil, notify, resource, state, warn, write } from "./state.js";
import { TTL_INPUT } from "./ttl.js";
import { FORMS, toStore } from "./value.js";

const CHANGES_SHOWN = 30;
const FRESH_MS = 2000;
export const EVENT_TONES = { set: "good", delete: "critical", clear: "critical", expired: "warning", before: "neutral" };

const linkTo = (step, family) => (step.key ? link("key", { key: step.key, family }) : link("keys", { folder: step.folder, family }));
const clock = (time) => new Date(time).toLocaleTimeString("en", { hour12: false });

export function breadcrumbs({ home, path }, family) {
  const steps = [{ name: home || (family ? `Family ${family}` : "All keys"), type: "home" }, ...path];
  return h("ol.breadcrumbs", { "aria-label": "Place" }, steps.map((step, place) =>
    h("li", h("a", { href: linkTo(step, family), "aria-current": place === path.length ? "location" : null }, names([step])))));
}

/** Says that keys belong to a table, and why they can't be edited. */
export const tableNote = (table) =>
  table && banner("info", "This belongs to the table ", table.folder ? h("a", { href: link("table", { folder: table.folder }) }, h("bdi", table.name)) : h("bdi", table.name),
    ". The console doesn't edit a table, because its indexes would not follow. Change records in a program. A record's page has the command that deletes it.");

export function keysView(fields, signal) {
  const { folder, family, text, from } = fields;
  const page = text ? search(fields, signal) : resource(() => ask("keys", { folder, family, from }));
  let changes = [];
  if (!text) follow(signal, page, { folder, family }, (news) => {
    const heard = [...news.events, ...(news.missed ? [{ type: "missed" }] : [])];
    changes = [...heard.map((event) => ({ ...event, at: Date.now() })).reverse(), ...changes].slice(0, CHANGES_SHOWN);
  });
  const sizes = new Map();
  let isMeasuring = false;
  const subspaces = () => page.data.rows.map((each) => each.path.at(-1).folder).filter(Boolean);
  /** Read the listed subspaces in turns, so that a huge one holds up no other. */
  async function measure() {
    isMeasuring = true;
    const left = subspaces().map((id) => [id, { bytes: 0 }]);
    try {
      while (left.length && !signal.aborted) {
        const [id, sum] = left.shift();
        const more = await ask("size", { folder: id, family, from: sum.next });
        sizes.set(id, { bytes: sum.bytes + more.bytes, next: more.next });
        if (more.next) left.push([id, sizes.get(id)]);
        state.draw();
      }
    } catch (error) {
      warn(error);
    }
    isMeasuring = false;
    state.draw();
  }
  const draw = (data) => [
    h("div.toolbar", breadcrumbs(data, family), searchForm(fields, !folder)),
    tableNote(data.table),
    h("div.split", { class: text && "single" },
      card(null, null, rows(page, fields, changes, sizes), pager("keys", fields, data.rows.length > 0 && data.next, text && "Search on")),
      !text && feed(changes, family, page.error)),
  ];
  const tools = () => page.data && [
    page.data.table?.folder && h("a.button", { href: link("table", { folder: page.data.table.folder }) }, "Show records"),
    folder?.[0] === "t" && h("a.button", { href: link("queues", { folder }) }, "Queues in here"),
    folder && !family && h("a.button", { href: link("space", { folder }) }, "Space in here"),
    subspaces().length > 0 && button(isMeasuring ? "Measuring…" : "Measure sizes", measure, { disabled: isMeasuring }),
    !page.data.table && action("New key", () => create(fields, page.data), { class: "primary" }),
    !text && page.data.path.length > 0 && page.data.writable === "all" && action("Delete subspace", () => clear(fields, page.data), { class: "danger" }),
  ];
  return { main: page, draw: () => [heading("Keys", "", tools()), loaded(page, draw)] };
}

/** It goes on by itself until it has a match, or has searched all keys. */
function search(fields, signal) {
  let last = null;
  const found = resource(async () => {
    last ??= { ...(await ask("keys", { ...fields, from: null })), next: fields.from, searched: 0 };
    const more = await ask("search", { ...fields, from: last.next });
    return (last = { ...last, ...more, searched: last.searched + more.searched });
  });
  loadUntil(signal, found, ({ rows, next }) => rows.length > 0 || !next);
  return found;
}

function searchForm({ folder, family, text }, isTop) {
  function submit(event) {
    event.preventDefault();
    visit(link("keys", { folder, family, ...Object.fromEntries(new FormData(event.target)) }));
  }
  const labelled = (label) => ({ placeholder: label, "aria-label": label });
  return h("form.tools.search", { role: "search", onsubmit: submit },
    isTop && h("input.family", { name: "family", value: family, maxlength: 64, ...labelled("Column family") }),
    h("input", { name: "text", type: "search", value: text, maxlength: 200, ...labelled("Search in names") }),
    h("button", "Search"));
}

function rows(page, { family, text, from }, changes, sizes) {
  const { rows: found, searched, next } = page.data;
  const fresh = new Set(changes.filter((event) => Date.now() - event.at < FRESH_MS).map(({ path }) => path?.[0]?.key ?? path?.[0]?.folder));
  const scope = text && `Searched ${counted(searched, "key")}${next ? "; there are more." : ", to the end."}`;
  if (!found.length && text && next) return empty("Searching…", scope);
  if (!found.length && text) return empty(from ? "No further matches" : "Nothing found", scope, " The search looks at names, not at values. * is an ordinary character.");
  if (!found.length) return empty("No keys here", "Keys appear as soon as a program writes them.");
  const row = (each) => {
    const step = each.path.at(-1);
    const id = step.key ?? step.folder;
    return {
      key: id,
      class: fresh.has(id) && "fresh",
      cells: [
        h("a.entry", { href: linkTo(step, family) }, icon(step.key ? "keys" : "folder"), names(each.path),
          !step.key && h("span.unseen", " (subspace)")),
        summary(each, step), lifetime(each, page),
        sizes.has(id) ? bytes(sizes.get(id).bytes) + (sizes.get(id).next ? "+" : "") : each.size !== undefined && bytes(each.size),
      ],
    };
  };
  return [table(["Name.title.name", "Value.wide", "Expires", "Size.num"], found.map(row)), text && h("p.muted.foot", scope)];
}

function summary(row, { folder }) {
  if (row.is_table) return h("a", { href: link("table", { folder }) }, "Table");
  return row.record ? h("a", { href: link("key", { key: row.record }) }, preview(row)) : preview(row);
}

function feed(changes, family, error) {
  const item = (event) =>
    event.type === "missed"
      ? h("li.muted", "More changes than are shown")
      : h("li",
          event.path.length ? h("a", { href: linkTo(event.path.at(-1), family) }, names(event.path)) : h("span", "a range of keys"),
          h("time.muted", clock(event.at)),
          preview(event) || h("span"),
          badge(EVENT_TONES[event.type], event.type));
  return card("Changes", error ? badge("neutral", "paused") : badge("good dot", "live"),
    changes.length ? h("ol.feed", changes.map(item)) : empty("Nothing yet", "Writes to these keys appear here as they happen."));
}

/** Fields whose text is kept as an editor's is, until it is stored or erased. */
function keptFields(id, fields) {
  function oninput({ target }) {
    const typed = Object.fromEntries(new FormData(target.form));
    state.editors.set(id, { typed, text: typed.name + typed.text, draft: "" });
  }
  function mounted(node) {
    for (const [name, value] of Object.entries(state.editors.get(id)?.typed ?? {})) {
      const control = node.querySelector(`[name=${name}]`);
      control.type === "checkbox" ? (control.checked = true) : (control.value = value);
    }
  }
  return h("div.stack", { oninput, onkeydown: submitOnCtrlEnter, mounted }, fields);
}

function create({ folder, family }, { home, path, cbor }) {
  const id = `new ${folder ?? ""} ${family ?? ""}`;
  const isRaw = path.at(-1)?.type === "raw";
  const content = [
    path.length > 0 && h("p.muted", "Below ", names(path)),
    field("Name", h("input.mono", { name: "name", required: true, maxlength: 1000, autocomplete: "off" }),
      !isRaw && "42 is a string, (42,) a number, and ('cart', 42) a key in the subspace cart."),
    !path.length && !home && h("label.check", h("input", { name: "raw", type: "checkbox" }), "Plain bytes, for clients in other languages"),
    field("Value", h("textarea.mono", { name: "text", rows: 5, spellcheck: "false" })),
    h("div.pair",
      field("Stored as", h("select", { name: "form" }, Object.entries(FORMS).filter(([value]) => value !== "cached" && (cbor || value !== "cbor")).map(([value, name]) =>
        h("option", { value, selected: isRaw && value === "text" }, name)))),
      field("Time to live in seconds", h("input", { ...TTL_INPUT, placeholder: "for ever" }))),
    !isRaw && h("small.muted", cbor
      ? 'Type CBOR as JSON, in which a string has "quotes". Programs with values=cbor read no other form.'
      : 'kvorum.connect reads JSON, in which a string has "quotes". For Text and Hex, its URL needs values=bytes.'),
  ];
  return confirm("New key", "Create", keptFields(id, content), async (typed) => {
    const { key } = await write("create", { ...typed, text: toStore(typed.form, typed.text), raw: "raw" in typed, ttl_s: Number(typed.ttl_s), folder, family });
    state.editors.delete(id);
    location.hash = link("key", { key, family });
    return "The key was created.";
  });
}

async function clear({ folder, family }, { path, table }) {
  notify("Counting the keys…");
  const found = await ask("count", { folder, family }).catch(warn);
  if (!found) return;
  notify("");
  const many = found.more ? `more than ${count(found.count)} keys` : counted(found.count, "key");
  const content = [
    table && banner("warning", "This subspace is a table. Its records, its indexes and its definition will be deleted. Programs can't use it until they call prepare again."),
    found.tables > 0 && banner("warning", `This subspace has ${counted(found.tables, "table")}: `,
      found.first_tables.map((each, place) => [place > 0 && ", ", names(each)]), found.tables > found.first_tables.length && " and others",
      ". Programs can't use a deleted table until they call prepare again."),
    found.may_have_more_tables && banner("warning", "This subspace is too large to find all of its tables. Those that are not named will be deleted too."),
    h("p", names(path), " has ", h("strong", many), ". All keys will be deleted, including keys that are written before you confirm."),
    field("Type delete to confirm", h("input", { required: true, pattern: "\\s*[Dd]elete\\s*", autocomplete: "off" })),
  ];
  return confirm(table ? "Delete this table?" : "Delete this subspace?", `Delete ${many}`, content, async () => {
    await write("clear", { folder, family });
    location.hash = link("keys", { folder: path.at(-2)?.folder, family });
    return `The ${table ? "table" : "subspace"} was deleted.`;
  });
}
