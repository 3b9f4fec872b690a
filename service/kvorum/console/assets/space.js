// What takes the space of the store. It is measured once, step by step, while the view is open.

import { h } from "./dom.js";
import { button, bytes, card, count, counted, empty, heading, link, loaded, rounded, table } from "./parts.js";
import { ask, loadUntil, resource, state } from "./state.js";

const COLUMNS = ["Part.title", "Where", "Keys.num", "Size.num", "Share.num"];
const [OTHER, REST, PREFIXES_MAX] = ["other keys", "(the rest)", 20];

function add(sums, row) {
  const key = `${row.part}\n${row.where}`;
  const earlier = sums.get(key) ?? { keys: 0, bytes: 0 };
  sums.set(key, { ...row, key, keys: earlier.keys + row.keys, bytes: earlier.bytes + row.bytes });
}

const largestFirst = (sums) => [...sums.values()].filter((row) => row.keys > 0).sort((one, other) => other.bytes - one.bytes);

/** The smaller prefixes of other keys share a row. */
function shown(sums) {
  const rows = new Map();
  let prefixes = 0;
  for (const row of largestFirst(sums)) {
    const isSmall = row.part === OTHER && row.where !== REST && ++prefixes > PREFIXES_MAX;
    add(rows, isSmall ? { ...row, where: REST } : row);
  }
  return largestFirst(rows);
}

function tiles(size, keys, isComplete) {
  const { bytes: stored, quota_bytes: quota } = state.cluster.data ?? {};
  const tile = (label, value, ...note) => h("div.card.tile", h("dt", label), h("dd.value", value), h("dd.muted", note));
  const share = h("meter", { value: stored, max: quota, high: 0.8 * quota, optimum: 0, "aria-label": "Share of the quota" });
  return h("dl.tiles",
    tile("Keys and values", bytes(size), counted(keys, "key"), !isComplete && " so far"),
    stored != null && tile("Store", bytes(stored), quota ? [share, `of ${bytes(quota)}`] : "without the log"));
}

function draw({ sums, next }) {
  const rows = shown(sums);
  const total = (name) => rows.reduce((sum, row) => sum + row[name], 0);
  const size = total("bytes");
  const cells = (row) => [row.part, h("bdi.mono", row.where), count(row.keys), bytes(row.bytes), `${rounded((100 * row.bytes) / size)} %`];
  return [
    tiles(size, total("keys"), !next),
    card(null, null,
      rows.length ? table(COLUMNS, rows.map((row) => ({ key: row.key, cells: cells(row) }))) : empty("No keys to show"),
      h("p.muted.foot", "The store's files are compressed, and also hold the history. ",
        h("a", { href: link("runbooks", { alert: "KvorumQuotaLow" }) }, "How to make room"))),
  ];
}

export function spaceView({ folder }, signal) {
  let [sums, from, isMeasuring] = [null, "", false];
  const measured = resource(async () => {
    const { rows, next } = await ask("space", { folder, from });
    for (const row of rows) add(sums, row);
    from = next;
    return { sums, next };
  });
  async function measure() {
    [sums, from, isMeasuring] = [new Map(), "", true];
    await loadUntil(signal, measured, ({ next }) => next === null);
    isMeasuring = false;
    state.draw();
  }
  measure();
  const again = () => button(isMeasuring ? "Measuring…" : "Measure again", measure, { disabled: isMeasuring });
  const about = `What takes the space${folder ? " of the subspace" : ""}, among the keys that you may read.`;
  return { main: measured, draw: () => [heading("Space", about, again()), loaded(measured, draw)] };
}
