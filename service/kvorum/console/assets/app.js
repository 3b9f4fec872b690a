// The frame of the page: navigation, the login, and the view that the address names.

import { byTaskView } from "./by_task.js";
import { cachesView } from "./caches.js";
import { clusterView, otherConsoles, verdict } from "./cluster.js";
import { deadLettersView, leasesView, locksView, queuesView } from "./coordination.js";
import { h, patch } from "./dom.js";
import { keyView } from "./key.js";
import { keysView } from "./keys.js";
import { badge, banner, button, field, icon, link } from "./parts.js";
import { runbooksView } from "./runbooks.js";
import { ask, dropRefusals, repeat, resource, setToken, state } from "./state.js";
import { schedulesView } from "./schedules.js";
import { spaceView } from "./space.js";
import { tableView } from "./table.js";
import { jobView, jobsView, tasksView, workersView } from "./tasks.js";
import { topView } from "./top.js";

// Name, title, the entry of the navigation to which it belongs, and what makes it.
const VIEWS = [
  ["cluster", "Cluster", "cluster", clusterView],
  ["top", "Top", "top", topView],
  ["keys", "Keys", "keys", keysView],
  ["key", "Key", "keys", keyView],
  ["table", "Table", "keys", tableView],
  ["locks", "Locks", "locks", locksView],
  ["leases", "Leases", "leases", leasesView],
  ["tasks", "Tasks", "tasks", tasksView],
  ["by-task", "By task", "tasks", byTaskView],
  ["jobs", "Jobs", "tasks", jobsView],
  ["job", "Job", "tasks", jobView],
  ["workers", "Workers", "tasks", workersView],
  ["schedules", "Schedules", "tasks", schedulesView],
  ["queues", "Queues", "queues", queuesView],
  ["dead-letters", "Dead letters", "queues", deadLettersView],
  ["caches", "Caches", "caches", cachesView],
  ["space", "Space", "space", spaceView],
  ["runbooks", "Runbooks", "runbooks", runbooksView],
  ["login", "Log in", "", () => ({ draw: () => loginForm("Use the token of a kvorum user.") })],
];
const THEME = "kvorum theme";

let shown = null;
let leaving = new AbortController();
let login = new AbortController();
let loginError = "";
let scrolledTo = 0;

/** Show the view that the address names; or the login form in its place, if there is a reason for that. */
function open(reason) {
  const [name, query] = location.hash.slice(2).split("?");
  const [, title, section, make] = VIEWS.find((view) => view[0] === name) ?? VIEWS[0];
  leaving.abort();
  leaving = new AbortController();
  const fields = Object.fromEntries(new URLSearchParams(query));
  const view = reason ? { draw: () => loginForm(reason) } : make(fields, leaving.signal);
  const folder = name === "dead-letters" ? fields.queue : (fields.app ?? fields.folder);
  // Top would list that check as load, and loads all of its data again and again anyway.
  if (view.main && name !== "top") reopenOnOtherRights({ key: fields.key, family: fields.family, folder }, leaving.signal);
  shown = Object.assign(view, { section, title }); // not a copy: `main` may be a getter
  state.dialog = null;
  loginError = "";
  dropRefusals();
  state.draw();
}

/** What a view has loaded must not outlast the permission to read it; and a permission that returns must count. */
function reopenOnOtherRights(which, signal) {
  let known;
  const rights = resource(() => ask("readable", which));
  repeat(signal, 2, async () => {
    await rights.load();
    if (signal.aborted || (rights.error && rights.isPassing())) return;
    const now = rights.error?.code ?? rights.data.mark;
    if ((known ??= now) !== now) open();
  });
}

/** Go on with another token, or none. Everything that was loaded is of the former login, and is dropped. */
function begin(token) {
  if (state.token && state.token !== token) ask("log-out").catch(() => null);
  setToken(token);
  login.abort();
  login = new AbortController();
  state.editors.clear();
  Object.assign(state, { allowsEdits: false, notice: "", warnings: [], cluster: resource(() => ask("cluster")) });
  state.session = token ? resource(() => checkSession(login.signal)) : null;
  if (token) repeat(login.signal, 2, state.session.load);
}

/** A token can end at any time, and some views ask nothing that would tell. */
const checkSession = (signal) =>
  ask("session").catch((error) => {
    if (error.code === "login" && !signal.aborted) {
      begin("");
      open(error.text);
    }
    throw error;
  });

function enter(token) {
  begin(token);
  if (shown.section) open();
  else location.hash = link("keys");
}

async function logIn(event) {
  event.preventDefault();
  const token = event.target.token.value.replace(/^[\s\u200b"'“]+|[\s\u200b"'”]+$/g, "");
  try {
    if (!/^[!-~]{1,8000}$/.test(token)) throw { text: "A token is one line of ASCII characters, without spaces." };
    await ask("session", {}, token);
    enter(token);
  } catch (error) {
    loginError = error.text;
    state.draw();
  }
}

function loginForm(why) {
  const unsafe = "Others could read a token in transit. Open this page with HTTPS, or as localhost through a port-forward.";
  return h("form.card.login.stack", { onsubmit: logIn },
    h("h1", { tabindex: -1 }, "Log in"),
    h("p.muted", why),
    isSecureContext
      ? [
          field("Token", h("input", { name: "token", type: "password", autocomplete: "off", required: true }),
            [h("code", "kvorum user token NAME"), " creates a token. The token stays in this tab, and is forgotten when you close the tab."]),
          h("div", { role: "alert" }, loginError && banner("critical", loginError)),
          h("button.primary", "Log in"),
        ]
      : banner("warning", unsafe));
}

function switchTheme() {
  const root = document.documentElement;
  const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  localStorage.setItem(THEME, (root.dataset.theme = isDark ? "light" : "dark"));
}

function switchEditing() {
  state.allowsEdits = !state.allowsEdits;
  state.draw();
}

function databaseName() {
  const { name, cluster_id: id } = state.cluster.data ?? {};
  return name ?? (id && `cluster …${id.slice(-8)}`);
}

const focusTitle = () => document.querySelector("h1")?.focus({ preventScroll: true });

function header() {
  const [tone, text] = verdict();
  return h("header",
    h("a.verdict", { href: link("cluster"), "aria-live": "polite" }, badge(tone + " dot", text)),
    h("bdi.database.mono.muted", { title: databaseName() }, databaseName()),
    h("div.tools",
      state.isWritable && button("Allow edits", switchEditing, { class: "switch", role: "switch", "aria-checked": state.editing }),
      state.session?.data?.user && h("span.user", h("bdi", state.session.data.user)),
      state.token ? button("Log out", () => enter("")) : state.cluster.data?.login && h("a.button", { href: link("login") }, "Log in"),
      button(icon("theme"), switchTheme, { class: "square", "aria-label": "Switch between light and dark" })));
}

const navigation = () =>
  h("nav", { "aria-label": "Views" },
    button("Skip to the content", focusTitle, { class: "skip" }),
    h("a.brand", { href: link("cluster") }, h("img", { src: "icon.svg", alt: "" }), "kvorum"),
    h("ul", VIEWS.filter(([name, , section]) => name === section).map(([name, title]) =>
      h("li", h("a", { href: link(name), "aria-current": shown.section === name ? "page" : null }, icon(name), title)))));

function warning(error) {
  const dismiss = () => ((state.warnings = state.warnings.filter((each) => each !== error)), state.draw());
  return banner("critical", error.text, " ", button("Dismiss", dismiss));
}

state.draw = () => {
  if (!shown) return;
  const refusal = [shown.main?.error, state.cluster.error].find((error) => error?.code === "login");
  const hadFocus = document.activeElement !== document.body || document.querySelector("dialog"); // a dialog's opener may be gone
  state.isWritable = ["all", "some"].includes(shown.main?.data?.writable);
  state.editing = state.allowsEdits && state.isWritable;
  document.title = [shown.title, databaseName(), "kvorum"].filter(Boolean).join(" · ");
  patch(document.body, [
    navigation(),
    header(),
    h("main", h("div.stack", { key: refusal ? "login" : shown }, otherConsoles(), refusal ? loginForm(refusal.text) : shown.draw())),
    h("div.notice",
      h("div", { role: "alert" }, state.warnings.map(warning)),
      h("div", { role: "status" }, state.notice && h("span", state.notice))),
    state.dialog?.(),
  ]);
  if (hadFocus && document.activeElement.matches("body, :disabled")) focusTitle();
  if (scrolledTo && shown.main?.data) scrollTo(0, scrolledTo), (scrolledTo = 0);
};

// Back returns to the same row, once the list is there again.
addEventListener("click", (event) => event.target.closest("a") && history.replaceState(scrollY, ""));
addEventListener("beforeunload", (event) => {
  if ([...state.editors.values()].some((editor) => editor.text !== editor.draft)) event.preventDefault();
});
addEventListener("hashchange", () => {
  scrolledTo = history.state;
  open();
  scrollTo(0, 0);
  focusTitle();
});
if (localStorage.getItem(THEME)) document.documentElement.dataset.theme = localStorage.getItem(THEME);
begin(state.token);
// The other views show only one word about the cluster.
const isDue = () => Date.now() - (state.cluster.askedAt ?? 0) > (shown?.section === "cluster" ? 2000 : 6000);
repeat(new AbortController().signal, 0.25, () => (isDue() ? state.cluster.load() : null));
open();
