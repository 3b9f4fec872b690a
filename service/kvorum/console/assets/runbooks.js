// docs/operations/runbooks.md, as far as it uses Markdown. It comes with the release, so an outage needs no internet.

import { h } from "./dom.js";
import { card, heading, link, loaded } from "./parts.js";
import { NO_SERVER, insist, resource } from "./state.js";

const INLINE = /(`[^`]+`|\*\*.+?\*\*|\[[^\]]+\]\([^)]+\))/;

const inline = (text) =>
  text.split(INLINE).map((part, place) => {
    if (place % 2 === 0) return part;
    if (part[0] === "`") return h("code", part.slice(1, -1));
    if (part[0] === "*") return h("strong", inline(part.slice(2, -2)));
    const [label, target] = part.slice(1, -1).split("](");
    if (target[0] === "#") return h("a", { href: link("runbooks", { alert: target.slice(1) }) }, inline(label));
    return [inline(label), h("span.muted", ` (${new URL(target, "file:/docs/operations/").href.slice("file:///".length)})`)];
  });

function block(text) {
  if (text.startsWith("    ")) return h("pre.trace", text.replace(/^ {4}/gm, ""));
  if (text.startsWith("1. ")) return h("ol", text.split("\n").map((line) => h("li", inline(line.replace(/^\d+\. /, "")))));
  return h("p", inline(text));
}

export function runbooksView({ alert = "" }, signal) {
  const book = resource(async () => {
    const response = await fetch("runbooks.txt").catch(() => null);
    if (!response?.ok) throw NO_SERVER;
    return (await response.text()).split(/^#+ /m).slice(1).map((section) => section.trimEnd().split("\n\n"));
  });
  insist(signal, book);
  const prose = (title, blocks) => card(title, null, h("div.prose.stack.close", blocks.map(block)));
  const draw = ([[, ...first], ...sections]) => {
    const chosen = sections.find(([name]) => name.toLowerCase() === alert.toLowerCase());
    const item = ([name]) =>
      h("li", h("a", { href: link("runbooks", { alert: name }), "aria-current": name === chosen?.[0] ? "true" : null }, name));
    return h("div.split", h("div.stack", chosen && prose(chosen[0], chosen.slice(1)), prose("First steps", first)),
      card("All alerts", null, h("ul.index", sections.map(item))));
  };
  return { draw: () => [heading("Runbooks", "What to do when something is wrong."), loaded(book, draw)] };
}
