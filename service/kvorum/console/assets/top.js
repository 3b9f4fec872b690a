// Who loads the cluster, and with which keys. The nodes measure while this view asks.

import { h } from "./dom.js";
import { banner, button, bytes, card, count, empty, heading, loaded, rounded, table } from "./parts.js";
import { ask, poll, state } from "./state.js";

const ROWS_MAX = 100;
const FIGURES = [
  ["Calls/s", "calls_per_s", rounded],
  ["Writes/s", "writes_per_s", rounded],
  ["In/s", "bytes_in_per_s", (size) => bytes(Math.round(size))],
  ["Out/s", "bytes_out_per_s", (size) => bytes(Math.round(size))],
  ["Conflicts/s", "conflicts_per_s", rounded],
  ["Time", "time_share", (share) => `${Math.round(100 * share)} %`],
];

const place = ({ host, address }) => [host, address].filter(Boolean).join(" · ");
const who = (client) =>
  client && h("div.who", h("bdi", [client.user, client.program].filter(Boolean).join(" · ")), h("div.muted", h("bdi", place(client))));
const key = (text) => h("div.what", h("bdi.mono", text));
const figures = (row) => FIGURES.map(([, name, show]) => show(row[name]));
const NUMBERS = FIGURES.map(([title]) => `${title}.num`);
const OF_KEYS = { columns: ["Key.title", ...NUMBERS, "Mostly by"], cells: (row) => [key(row.key), ...figures(row), who(row.client)] };

const TABLES = {
  clients: {
    title: "Clients",
    columns: ["Client.title", "Connections.num", ...NUMBERS, "Busiest keys"],
    cells: (row) => [who(row), count(row.connections), ...figures(row), row.keys.map(key)],
  },
  keys: { title: "Keys", ...OF_KEYS },
  conflicts: { title: "Conflicts", ...OF_KEYS },
};

export function topView(_, signal) {
  const look = Math.floor(Math.random() * 2 ** 52);
  const load = poll(signal, 2, () => ask("top", { look }));
  signal.addEventListener("abort", () => load.data && ask("top", { look, last: true }).catch(() => null));
  const chosen = { by: "clients", order: "time_share" };

  function choose(change) {
    Object.assign(chosen, change);
    state.draw();
  }
  const tabs = (label, choices) =>
    h("div.tabs", { role: "group", "aria-label": label }, choices.map(([title, isChosen, change]) =>
      button(title, () => choose(change), { "aria-pressed": isChosen })));
  const tools = () => [
    tabs("Rows", Object.entries(TABLES).map(([by, { title }]) =>
      [title, by === chosen.by, { by, order: by === "conflicts" ? "conflicts_per_s" : "time_share" }])),
    tabs("Order", FIGURES.map(([title, order]) => [title, order === chosen.order, { order }])),
  ];

  function draw(found) {
    const { title, columns, cells } = TABLES[chosen.by];
    const rows = [...found[chosen.by]].sort((one, other) => other[chosen.order] - one[chosen.order]);
    const isCut = rows.length > ROWS_MAX || (chosen.by === "clients" && found.has_more_clients);
    const missing = found.nodes.filter((node) => node.problem);
    return [
      missing.map((node) => banner("warning", `The clients of node ${node.id} are missing: `, h("bdi", node.problem))),
      card(title, tools(),
        !found.seconds ? empty("Measuring…", "The first figures come in two seconds.")
        : !rows.length ? empty(`No ${chosen.by} to show`, "There were none in the last seconds.")
        : table(columns, rows.slice(0, ROWS_MAX).map((row) => ({ cells: cells(row) }))),
        isCut && h("p.muted.foot", "Only the heaviest are shown.")),
    ];
  }
  const about = "Who loads the cluster, and with which keys. Time is the share of the time that all nodes spend on calls.";
  return { main: load, draw: () => [heading("Top", about), loaded(load, draw)] };
}
