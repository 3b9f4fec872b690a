// What all views share: the login, requests, polling, and the call that draws the page again.

const TOKEN = "kvorum token " + location.pathname;
const PATIENCE_MS = 20_000;

export const state = {
  token: sessionStorage.getItem(TOKEN) ?? "",
  user: null,
  editing: false,
  editors: new Map(),
  cluster: null,
  dialog: null,
  notice: "",
  draw() {},
};

export const NO_SERVER = { code: "unavailable", text: `${location.host}, which serves this page, does not answer.` };

export function setToken(token) {
  state.token = token;
  state.user = null;
  token ? sessionStorage.setItem(TOKEN, token) : sessionStorage.removeItem(TOKEN);
}

/** Ask the server; throws an object with `code` and `text`. */
export async function ask(name, fields = {}, token = state.token) {
  const body = new Blob([JSON.stringify(fields)], { type: "application/json" });
  if (body.size > 60 * 1024) throw { code: "invalid", text: "The console writes up to 60 KiB. Use kvorum set for more." };
  let answer;
  try {
    const headers = { "X-Kvorum-Console": "token=" + token };
    const response = await fetch("api/" + name, { method: "POST", headers, body, signal: AbortSignal.timeout(PATIENCE_MS) });
    answer = await response.json();
  } catch {
    throw NO_SERVER;
  }
  if (answer.error) throw answer.error;
  return answer;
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

export function poll(signal, pauseS, load) {
  const found = resource(load);
  repeat(signal, pauseS, () => found.load().then(found.isPassing));
  return found;
}

/** Load a resource that has not been asked for, and again whenever an outage has made it fail. */
export function insist(signal, found) {
  repeat(signal, 2, () => (!found.askedAt || (found.error && found.isPassing()) ? found.load() : null));
  return found;
}

/**
 * Keep a resource current by the changes of its keys, which are passed on as they come. While they keep coming, it is
 * loaded ever more seldom, and so are they if there are too many: a busy subspace must not make its nodes busier.
 */
export function follow(signal, found, which, changed) {
  let version = null;
  let isDirty = false;
  let gapS = 0;
  let restS = 0;
  repeat(signal, 1, async () => {
    if (version !== null && !found.error && --restS <= 0) {
      const news = await ask("changes", { ...which, after: version }).catch(() => null);
      restS = news?.missed ? 3 : 1;
      version = news?.version ?? version;
      if (!news || news.events.length || news.missed) isDirty = true;
      else gapS = 0;
      if (news && isDirty) changed(news);
    }
    if (found.error || found.age() > (isDirty ? gapS : 20)) {
      gapS = isDirty ? Math.min(10, 2 * gapS || 1) : 0;
      isDirty = false;
      await found.load();
      version ??= found.data?.version ?? null;
    }
    state.draw();
    return found.isPassing();
  });
}

let noticeTimer;

/** Say for a few seconds what was done. */
export function notify(text) {
  state.notice = text;
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => text && notify(""), 5000);
  state.draw();
}
