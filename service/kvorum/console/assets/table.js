// A table: its records in the order of their keys or of an index, and a form that finds them.

import { h } from "./dom.js";
import { breadcrumbs } from "./keys.js";
import { badge, banner, card, counted, empty, field, heading, lifetime, link, loaded, pager, table, visit } from "./parts.js";
import { ask, follow, resource } from "./state.js";

const UNBROKEN_MAX = 30;
const EXAMPLES = { datetime: "2030-05-01T12:00:00Z", date: "2030-05-01", timedelta: "PT1H30M", bool: "true or false", other: "" };

export function tableView(fields, signal) {
  const { folder, index = "" } = fields;
  // A value that is refused leaves the form in place, so that it can be corrected.
  const page = resource(() => ask("table", fields).catch(async (error) => {
    if (error.code !== "invalid") throw error;
    return { ...(await ask("table", { folder })), refusal: error.text };
  }));
  follow(signal, page, { folder });
  function draw(data) {
    const order = data.orders.find(({ id }) => id === index);
    return [
      breadcrumbs(data),
      h("ul.sections", { "aria-label": "Order" }, data.orders.map((each) =>
        h("li", h("a", { href: link("table", { folder, index: each.id }), "aria-current": each === order ? "page" : null }, title(each))))),
      order?.filled === false && banner("warning", "This index is not filled yet, so it may lack records. A program's prepare fills it."),
      order && finder(order, fields),
      h("div", { role: "alert" }, data.refusal && banner("critical", data.refusal)),
      !data.refusal && card(null, null, records(page, fields), pager("table", fields, data.next)),
    ];
  }
  return { main: page, draw: () => [heading("Table", "", h("a.button", { href: link("keys", { folder }) }, "Stored keys")), loaded(page, draw)] };
}

const title = ({ id, fields, unique }) =>
  id ? ["By ", h("bdi", fields.map(({ name }) => name).join(", ")), unique && " (unique)"] : "Records";

function finder(order, { folder, index, ...typed }) {
  function onsubmit(event) {
    event.preventDefault();
    visit(link("table", { folder, index, ...Object.fromEntries(new FormData(event.target)) }));
  }
  const input = ({ name, type }, place) =>
    field(h("bdi", name), h("input.mono", { name: `v${place}`, value: typed[`v${place}`], placeholder: EXAMPLES[type] ?? type, autocomplete: "off" }));
  return h("form.tools.finder", { role: "search", onsubmit }, order.fields.map(input), h("button", "Find"));
}

const cell = (text) => h("bdi.mono", { class: text.length > UNBROKEN_MAX && "long" }, text);

function records(page, fields) {
  const { columns, orders, rows, next, left_out: leftOut } = page.data;
  if (!rows.length && next) return empty("No records on this page", "The next page may have some.");
  if (!rows.length) return fields.v0 ? empty("Nothing found", 'A value must match whole, with its upper and lower case. Spaces at its ends count only in "quotes".') : empty("No records");
  const row = (each) => ({
    key: each.id,
    cells: [
      ...each.cells.map((text, place) => [
        text && (place < orders[0].fields.length ? h("a", { href: link("key", { key: each.key }) }, cell(text)) : cell(text)),
        place === 0 && each.damaged && [" ", badge("critical", "damaged")],
      ]),
      lifetime(each, page),
    ],
  });
  return [
    h("div.records", table([...columns.map((name) => [name]), "Expires.tight"], rows.map(row))),
    leftOut > 0 && h("p.muted.foot", `Open a record to see ${counted(leftOut, "more field")}.`),
  ];
}
