// What all views share: the login, requests, polling, and the call that draws the page again.

const TOKEN = "kvorum token " + location.pathname;
const PATIENCE_MS = 20_000;
const RETRY_MS = 2000;

export const state = {
  token: sessionStorage.getItem(TOKEN) ?? "",
  session: null,
  allowsEdits: false,
  isWritable: false,
  editing: false,
  editors: new Map(),
  cluster: null,
  dialog: null,
  notice: "",
  warnings: [],
  draw() {},
};

export const NO_SERVER = { code: "unavailable", text: `${location.host}, which serves this page, does not answer.` };

export function setToken(token) {
  state.token = token;
  token ? sessionStorage.setItem(TOKEN, token) : sessionStorage.removeItem(TOKEN);
}

const bodyOf = (fields) => new Blob([JSON.stringify(fields)], { type: "application/json" });

/** Whether a request is small enough for the server. */
export const fits = (fields) => bodyOf(fields).size <= 60 * 1024;

/** Ask the server; throws an object with `code` and `text`. An answer does not outlast the login that asked for it. */
export async function ask(name, fields = {}, token = state.token) {
  if (!fits(fields)) throw { code: "invalid", text: "The console writes up to 60 KiB. Use kvorum set for more." };
  const asker = state.token;
  let answer;
  try {
    const headers = { "X-Kvorum-Console": "token=" + token };
    const response = await fetch("api/" + name, { method: "POST", headers, body: bodyOf(fields), signal: AbortSignal.timeout(PATIENCE_MS) });
    if (!response.ok) throw NO_SERVER; // a proxy's own answer can be JSON too
    answer = await response.json();
  } catch {
    throw NO_SERVER;
  }
  if (answer.error?.code === "login" && name !== "session") await state.session?.load();
  if (state.token !== asker) throw { code: "login", text: "" };
  if (answer.error) throw answer.error;
  return answer;
}

const UNKNOWN = { code: "unknown", text: `${location.host} did not say whether this was done. Look before you try again.` };

/** Ask for a change, which ends the notice of the one before. If no answer comes, it may have been made all the same. */
export function write(name, fields) {
  state.notice = "";
  return ask(name, fields).catch((error) => Promise.reject(error === NO_SERVER ? UNKNOWN : error));
}

/** Something that is asked for again and again: its latest `data` outlasts an `error`, and is stale then. */
export function resource(load) {
  let [turn, answered] = [0, 0];
  const self = {
    data: null,
    error: null,
    at: 0,
    async load() {
      const mine = ++turn;
      self.askedAt = Date.now();
      const outcome = await load().then((data) => ({ data, error: null, at: Date.now() }), (error) => ({ error }));
      if (mine < answered) return;
      answered = mine;
      Object.assign(self, outcome);
      if (self.error && !self.isPassing()) self.data = null;
      state.draw();
    },
    isPassing: () => !self.error || ["unavailable", "busy"].includes(self.error.code),
    age: () => (Date.now() - self.at) / 1000,
  };
  return self;
}

/** Repeat a step with pauses, while the page can be seen, until it returns false or the signal ends it. */
export async function repeat(signal, pauseS, step) {
  for (let isFirst = true; !signal.aborted; isFirst = false) {
    if ((isFirst || !document.hidden) && (await step()) === false) return;
    await new Promise((go) => setTimeout(go, 1000 * pauseS));
  }
}

/** It goes on through an outage, and while a permission is missing. */
export function poll(signal, pauseS, load) {
  const found = resource(load);
  repeat(signal, pauseS, () => found.load().then(() => found.isPassing() || found.error.code === "denied"));
  return found;
}

/** Load a resource that has not been asked for, and again whenever an outage has made it fail. */
export function insist(signal, found) {
  repeat(signal, 2, () => (!found.askedAt || (found.error && found.isPassing()) ? found.load() : null));
  return found;
}

/** Load a resource that comes in steps, through any outage, until its data is complete. */
export const loadUntil = (signal, found, isComplete) =>
  repeat(signal, 0.02, async () => {
    await found.load();
    if (!found.error) return !isComplete(found.data);
    if (found.isPassing()) await new Promise((go) => setTimeout(go, RETRY_MS));
    return found.isPassing();
  });

/**
 * Keep a resource current by the changes of its keys, which are passed on as they come. A busy subspace must not make its
 * nodes busier: so a load is followed by a pause five times as long, and too many changes are asked for more seldom.
 */
export function follow(signal, found, which, changed) {
  let version = null;
  let isDirty = false;
  let restS = 0;
  repeat(signal, 1, async () => {
    if (version !== null && !found.error && --restS <= 0) {
      const news = await ask("changes", { ...which, after: version }).catch(() => null);
      restS = news?.missed ? 3 : 1;
      version = news?.version ?? version;
      if (!news || news.events.length || news.missed) isDirty = true;
      if (news && isDirty) changed?.(news);
    }
    const tookS = (found.at - found.askedAt) / 1000;
    if (!found.data || found.error || found.age() > (isDirty ? Math.min(10, 5 * tookS) : 20)) {
      isDirty = false;
      await found.load();
      version ??= found.data?.version ?? null;
    }
    state.draw();
    return found.isPassing();
  });
}

let noticeTimer;

/** Drop all warnings but those of a change that may have been made: only the user dismisses these. */
export const dropRefusals = () => (state.warnings = state.warnings.filter(({ code }) => code === "unknown"));

/** Say what has failed, until the user dismisses it or goes on. */
export function warn(error) {
  dropRefusals();
  state.warnings = [...state.warnings.filter(({ text }) => text !== error.text), error].filter(({ text }) => text);
  notify("");
}

/** Say for a few seconds what was done. */
export function notify(text) {
  if (text) dropRefusals();
  state.notice = text;
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => text && notify(""), 5000);
  state.draw();
}
