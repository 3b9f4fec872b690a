// The caches in the leader's memory.

import { h } from "./dom.js";
import { bytes, card, count, counted, duration, empty, heading, loaded, rounded, table } from "./parts.js";
import { ask, poll } from "./state.js";

const COLUMNS = ["Cache.title", "Size.num", "Budget.num", "Entries.num", "Hits.num", "Misses.num", "Hit rate.num", "Evictions.num"];

function row(cache) {
  const reads = cache.hits + cache.misses;
  return {
    key: cache.name,
    cells: [
      h("bdi", cache.name),
      bytes(cache.bytes),
      [bytes(cache.max_bytes), cache.max_entries > 0 && h("div.muted", `${count(cache.max_entries)} entries`)],
      count(cache.entries),
      count(cache.hits),
      count(cache.misses),
      reads ? `${rounded((100 * cache.hits) / reads)} %` : "–",
      count(cache.evictions),
    ],
  };
}

function tiles(found) {
  const tile = (label, value, ...note) => h("div.card.tile", h("dt", label), h("dd.value", value), h("dd.muted", note));
  const share = h("meter", { value: found.bytes, max: found.max_bytes, "aria-label": "Share of the limit" });
  return h("dl.tiles",
    tile("All caches", bytes(found.bytes), share, `of ${bytes(found.max_bytes)}`),
    found.embedded
      ? tile("Counted for", duration(found.led_s), "since the database was opened")
      : tile("Counted for", duration(found.led_s), `since node ${found.leader} became the leader`));
}

function draw(found) {
  if (!found.max_bytes) return card(null, null, empty("The memory cache is switched off", "The setting cache.max_bytes is 0."));
  const others = found.count - found.rows.length;
  return [
    tiles(found),
    card(null, null,
      found.rows.length
        ? table(COLUMNS, found.rows.map(row))
        : empty("No caches to show", "A cache with the option in_memory appears here after its first write."),
      others > 0 && h("p.muted.foot", `Not shown: ${counted(others, "cache")} outside of what you may read.`)),
  ];
}

export function cachesView(_, signal) {
  const caches = poll(signal, 2, () => ask("caches"));
  const about = "Caches in the leader's memory. A change of the leader empties them, and their counts begin again.";
  return { main: caches, draw: () => [heading("Caches", about), loaded(caches, draw)] };
}
