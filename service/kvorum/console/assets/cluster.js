// The cluster: what is wrong, its figures, its traffic and its members.

import { h } from "./dom.js";
import { badge, banner, bytes, card, count, counted, duration, heading, link, loaded, rounded, table } from "./parts.js";
import { NO_SERVER, state } from "./state.js";

const TONES = { healthy: "good", "in contact": "good", "not ready": "warning", sick: "warning", down: "critical" };
const [WIDTH, HEIGHT] = [300, 80];
const [COMMITS, REQUESTS, FAILURES, MEDIAN, TAIL] = [0, 1, 2, 3, 4];

/** The tone and the word for the top of every page. */
export function verdict() {
  const { data, error } = state.cluster;
  if (error) return state.cluster.isPassing() ? ["critical", "No contact"] : ["neutral", "Unknown"];
  if (!data) return ["neutral", "Connecting"];
  const worst = data.problems[0];
  if (!worst) return ["good", "Healthy"];
  const word = { KvorumInsufficientMembers: "No quorum", KvorumNoLeader: "No leader" }[worst.runbook];
  return [worst.level, data.silent ? "No contact" : (word ?? counted(data.problems.length, "problem"))];
}

/** Backticks enclose commands. */
const sentence = (text) =>
  `${text[0].toUpperCase()}${text.slice(1)}.`.split("`").map((part, place) => (place % 2 ? h("code", part) : part));

const problemBanner = ({ level, runbook: alert, text, way_out: wayOut }) =>
  banner(level, h("div", sentence(text)), h("div.muted", sentence(wayOut), " ", h("a", { href: link("runbooks", { alert }) }, "Runbook")));

/** Where to go on if the server of this page is gone. The links lead to the same view. */
export function otherConsoles() {
  const { data, error } = state.cluster;
  const others = error === NO_SERVER && data?.members.filter((member) => member.console);
  if (!others?.length) return null;
  return banner("critical",
    h("p", NO_SERVER.text, " Try the console of another node", state.token && ", and log in again there", ":"),
    h("ul", others.map((member) => h("li", `Node ${member.id}: `, h("a", { href: member.console + location.hash }, member.console)))),
    h("p.muted", "These are the nodes' own addresses, which your browser may not reach or trust. ",
      "If you came through a port-forward, a tunnel or a proxy, point it at another node. This page then goes on by itself."));
}

export function clusterView() {
  const pointer = { place: null };
  const draw = (view) => [
    !state.cluster.error && h("div.stack.close", view.problems.map(problemBanner)),
    view.members.length > 0 && h("div.stack", { class: view.silent && "stale" },
      view.silent && !state.cluster.error && banner("warning", `What you see is stale: ${duration(view.age_s)} old.`),
      tiles(view), view.figures_hidden ? hidden(view) : charts(view, pointer), members(view)),
  ];
  const title = () => (state.cluster.data?.embedded ? "Database" : "Cluster");
  return { draw: () => [heading(title(), about(state.cluster.data)), loaded(state.cluster, draw)] };
}

function about(view) {
  if (!view?.cluster_id) return "";
  const parts = [view.embedded ? "Without a server" : view.cluster_id, view.algorithm, view.engine];
  return [...parts, `cluster version ${view.cluster_version}`].filter(Boolean).join(" · ");
}

function tiles(view) {
  const { leader, quota_bytes: quota, last_backup: backup } = view;
  const stale = leader === null && badge("neutral", "stale");
  const tile = (label, value, note, ...more) => h("div.card.tile", h("dt", label, more), h("dd.value", value), h("dd.muted", note));
  const voters = view.members.filter((member) => member.voter);
  const up = voters.filter((member) => member.health !== "down").length;
  const share = h("meter", { value: view.bytes, max: quota, high: 0.8 * quota, optimum: 0, "aria-label": "Share of the quota" });
  const ago = (ms) => `${duration(Math.max(0, view.now_ms - ms) / 1000).replace(/(?<=[a-z]) .*/, "")} ago`;
  const saved = backup?.bytes != null && bytes(backup.bytes) + (backup.duration_ms == null ? "" : ` in ${duration(backup.duration_ms / 1000)}`);
  const span = view.archive?.window;
  return h("dl.tiles",
    !view.embedded && tile("Leader", leader === null ? "None" : `Node ${leader}`,
      `term ${count(view.term)}` + (view.led_s && !view.silent ? `, elected ${ago(view.now_ms - 1000 * view.led_s)}` : "")),
    !view.embedded && tile("Voters", `${up} of ${voters.length}`, `a quorum is ${Math.floor(voters.length / 2) + 1}`),
    Object.entries(view.placement ?? {}).map(([domain, { voters: places, survives }]) =>
      tile({ machine: "Machines", zone: "Zones" }[domain], count(Object.values(places).filter((ids) => ids.length).length),
        Object.keys(places).length === 1 ? "the cluster stops with it" : `${survives || "none"} may fail`)),
    tile("Store", bytes(view.bytes), quota ? [share, `of ${bytes(quota)}`] : view.bytes != null && "without the log", stale),
    !view.embedded && tile("Access", { true: "Closed", false: "Open" }[view.closed] ?? "–",
      { true: "permissions are enforced", false: "no login needed" }[view.closed], stale),
    !view.embedded && tile("Last backup", backup ? ago(backup.time_ms) : "None", backup ? saved : "that the nodes know of", stale),
    span && tile("Restorable", view.archive.behind_ms ? `to ${ago(span.until_ms)}` : view.archive.doubtful ? "by name" : "to now", `from ${ago(span.since_ms)}`, stale));
}

const hidden = (view) =>
  h("p.muted", "Sizes and traffic need a login, and so do some problems", view.login ? "." : ": put a token into the URL of kvorum console.");

function charts(view, pointer) {
  const missing = view.members.filter((member) => member.stale || member.withholds).map((member) => `node ${member.id}`);
  return h("div.stack.close",
    h("div.charts",
      chart(view, pointer, "Commits", "/s", [[COMMITS, "first", ""]]),
      chart(view, pointer, "Requests", "/s", [[REQUESTS, "first", "all"], [FAILURES, "bad", "failed"]]),
      chart(view, pointer, "Latency", "ms", [[MEDIAN, "first", "median"], [TAIL, "second", "p99"]])),
    missing.length > 0 && h("p.muted", `The charts lack the present requests of ${new Intl.ListFormat("en").format(missing)}.`));
}

/** Series are a column of the samples, a colour and a name. Under the pointer, all charts show that moment. */
function chart(view, pointer, title, unit, series) {
  const samples = view.traffic;
  const last = samples.length - 1;
  const place = pointer.place ?? last;
  const highest = Math.max(...samples.flatMap((sample) => series.map(([column]) => sample?.[column] ?? 0))) || 1;
  const top = [1, 2, 5, 10].map((step) => step * 10 ** Math.floor(Math.log10(highest))).find((each) => each >= highest);
  const x = (at) => ((WIDTH * at) / last).toFixed(1);
  const value = (column) => (samples[place]?.[column] == null ? "–" : rounded(samples[place][column]));
  const lines = series.map(([column, colour], order) => {
    const runs = [[]];
    samples.forEach((sample, at) =>
      sample?.[column] == null ? runs.push([]) : runs.at(-1).push([x(at), (HEIGHT * (1 - sample[column] / top)).toFixed(1)]));
    const drawn = runs.filter((run) => run.length && (colour !== "bad" || run.some(([, y]) => y < HEIGHT)));
    return [
      !order && h("path.area", { class: colour, d: drawn.map((run) => `M${run[0][0]},${HEIGHT}L${run.join("L")}V${HEIGHT}z`).join("") }),
      h("path.line", { class: colour, d: drawn.map((run) => `M${run.join("L")}h0`).join("") }),
    ];
  });
  function point(event) {
    const box = event.currentTarget.getBoundingClientRect();
    const at = Math.round((last * (event.clientX - box.left)) / box.width);
    pointer.place = event.type === "pointerleave" ? null : Math.max(0, Math.min(last, at));
    state.draw();
  }
  const ago = (at) => (at === last ? "now" : `${duration((last - at) * view.step_s)} ago`);
  return h("section.card.chart",
    h("h2", title),
    h("div.readings", series.map(([column, colour, name], order) =>
      h("span", { class: order ? "muted" : "value" }, value(column),
        h("small", ` ${unit} `, name && h("span.legend", { class: colour }, name))))),
    h("div.axis", h("span", `${rounded(top)} ${unit}`)),
    h("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", onpointermove: point, onpointerleave: point,
      "aria-label": `${title} of the last five minutes, at most ${rounded(top)} ${unit}` },
      h("path.grid", { d: `M0,0H${WIDTH}M0,${HEIGHT / 2}H${WIDTH}M0,${HEIGHT}H${WIDTH}` }),
      lines,
      pointer.place !== null && h("path.cursor", { d: `M${x(place)},0V${HEIGHT}` })),
    h("div.axis", h("span", "5 min ago"), h("span", ago(place))));
}

function members(view) {
  const row = (member) => ({
    key: member.id,
    class: member.health === "down" && "stale",
    cells: [
      [h("strong", `Node ${member.id}`), h("div.mono.muted", view.embedded ? "" : member.endpoint)],
      member.id === view.leader ? badge("info", "leader") : member.health === "down" ? "–" : member.voter ? "follower" : "learner",
      [
        badge(TONES[member.health] + " dot", member.health),
        member.health === "down" &&
          h("div.muted", member.silent_s === null ? "figures are stale" : `stale: heard ${duration(member.silent_s)} ago`),
        member.health === "sick" && h("div.muted", member.sickness + (member.aside ? ", stepped aside" : "")),
        member.stale && member.health !== "down" && h("div.muted", "as its peers say"),
        member.failed.length > 0 && h("div.muted", "fails: " + member.failed.join(", ")),
      ],
      count(member.lag), bytes(member.bytes), member.release ?? "–", member.stale ? "–" : duration(member.uptime_s),
    ],
  });
  return card("Members", null,
    table(["Member.title", "Role", "Health", "Entries behind.num", "Size.num", "Release.num", "Up for.num"], view.members.map(row)),
    !view.embedded && !view.figures_hidden &&
      h("p.muted.foot", "Sizes differ although the data is the same: each node moves recent writes from its log to its store at its own time."));
}
