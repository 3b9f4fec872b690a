// Tasks: their queues, jobs, workers and schedules. An `app` is the tasks of one subspace.

import { h } from "./dom.js";
import {
  action, badge, banner, button, bytes, card, confirm, count, counted, duration, editsHint, empty, heading, link, loaded, names, pager,
  preview, rounded, table, taskName,
} from "./parts.js";
import { ask, insist, notify, poll, state, warn, write } from "./state.js";
import { valueBox } from "./value.js";

export const TONES = { waiting: "neutral", delayed: "warning", running: "info", done: "good", dead: "critical", cancelled: "neutral" };
const REST_MS = 1000;
const SECTIONS = { tasks: "Queues of tasks", "by-task": "By task", workers: "Workers", schedules: "Schedules" };

// The request, the states that it is for, what to ask first, and the word for what was done.
const CHANGES = {
  Retry: ["retry-jobs", ["dead", "cancelled"], null, "requeued"],
  "Run now": ["retry-jobs", ["delayed"], null, "made due now"],
  Cancel: ["cancel-jobs", ["waiting", "delayed", "running"], "A running job will be stopped. You can retry the job later.", "cancelled"],
  Discard: ["discard-jobs", ["dead"], "A discarded job will be deleted, and will never run.", "discarded"],
};

const capital = (word) => word[0].toUpperCase() + word.slice(1);
const place = (path, home = []) => (home.length + path.length ? names([...home, ...path]) : "no subspace");
export const exact = (seconds) => (seconds < 1 ? `${Math.max(0, Math.round(seconds * 1000))} ms` : seconds < 10 ? `${rounded(seconds)} s` : duration(seconds));
const attempts = (job) => (job.attempts_max === null ? job.attempts : `${job.attempts} of ${job.attempts_max}`);

export function when(time, now) {
  if (typeof time !== "number") return "–";
  return h("span", { title: new Date(time * 1000).toLocaleString() }, time > now ? `in ${duration(time - now)}` : `${duration(now - time)} ago`);
}

/** Make a change, show its effect, and say so. */
export const change = (found, name, fields, say) => write(name, fields).finally(found.load).then(say);

/** For a change that asks nothing first. Its button rests a little longer, so a second press does not repeat or undo it. */
export const atOnce = (promise) => promise.then(notify, warn).then(() => new Promise((go) => setTimeout(go, REST_MS)));

/** The sentence about the jobs that a change has left as they were. A retry knows the reason for each. */
function leftOut(number, refused) {
  if (!number) return "";
  if (!refused) return ` ${counted(number, "job")} had changed state.`;
  const [[id, why]] = refused;
  return ` ${counted(number, "job")} stayed${number > 1 ? ", such as" : ":"} ${id}, because ${why}.`;
}

const followersNote = ({ count: number, complete }) =>
  number > 0 && h("p", h("strong", `This also cancels ${complete ? "" : "at least "}${counted(number, "follower")}.`));

/** The buttons for jobs in one state. If the jobs were `picked` from a list, a change ends that choice. */
function jobActions(found, signal, app, jobState, jobs, picked) {
  const ids = jobs.map((job) => job.id);
  const named = (job) => [h("strong", taskName(job.task)), picked && call(job), h("div.mono.muted", job.id)];
  return Object.entries(CHANGES).filter(([, [, states]]) => states.includes(jobState)).map(([verb, [name, , warning, done]]) => {
    const say = (answer) => `${counted(answer.count, "job")} ${done}.${leftOut(ids.length - answer.count, answer.refused)}`;
    const act = () => (picked?.clear(), change(found, name, { app, ids: ids.join(" ") }, say));
    const what = counted(ids.length, "job");
    async function question() {
      const followers = verb === "Cancel" && (await ask("followers", { app, ids: ids.join(" ") }));
      if (!signal.aborted) await confirm(`${verb} ${what}?`, `${verb} ${what}`, [h("p", warning), followersNote(followers), jobList(jobs.map(named))], act);
    }
    const click = () => (warning ? question().catch(warn) : atOnce(act()));
    return action(picked ? `${verb} ${ids.length} selected` : verb, click, { class: warning && "danger", disabled: !ids.length });
  });
}

/** The jobs that a dialog asks about. */
export const jobList = (items) => h("ul.value-box.jobs", { tabindex: 0, "aria-label": "Jobs" }, items.map((item) => h("li", item)));

function pauseAction(found, app, { name, paused }) {
  const say = () => (paused ? "The queue is resumed." : "The queue is paused. Running jobs continue.");
  return action(paused ? "Resume" : "Pause", () => atOnce(change(found, "pause", { app, queue: name, paused: !paused }, say)));
}

function jobSearch(app) {
  const onsubmit = (event) => (event.preventDefault(), (location.hash = link("job", { app, id: event.target.job.value.trim() })));
  return h("form.tools.search", { onsubmit },
    h("input", { name: "job", required: true, placeholder: "Job id", "aria-label": "Job id", autocomplete: "off" }), h("button", "Open"));
}

/** One of the lists of an app. Without an app in the address, it is the first that is found. */
export function section(view, request, fields, signal, draw, asked = { from: Number(fields.from ?? 0) }, pauseS = 2) {
  const search = insist(signal, poll(signal, 30, async () => {
    const found = await ask("find-queues", { folder: fields.folder });
    app ??= found.apps[0]?.app;
    if (app) list ??= watch();
    return found;
  }));
  const watch = () => poll(signal, pauseS, () => ask(request, { app, ...asked }));
  let { app } = fields;
  let list = app && watch();
  const here = () => ({ ...fields, app, from: null, queue: null });
  const tab = (name, title, current, to) => h("li", h("a", { href: link(name, { ...here(), ...to }), "aria-current": current ? "page" : null }, title));
  const none = () => card(null, null, empty(search.data.complete ? "No tasks" : "No tasks found so far", "A program defines tasks with kvorum.Tasks(). Celery's tasks are under Queues."));
  return {
    get main() { return list ?? search; },
    draw: () => [
      heading("Tasks", list?.data ? ["In ", place(list.data.path, list.data.home), ".", editsHint("retry, cancel or pause")] : "Functions that workers run.",
        app && jobSearch(app)),
      search.data?.apps.length > 1 &&
        h("ul.sections", { "aria-label": "Subspaces" }, search.data.apps.map((each) => tab(view, place(each.path, list?.data?.home), each.app === app, { app: each.app }))),
      app && h("ul.sections", { "aria-label": "Lists" }, Object.entries(SECTIONS).map(([name, title]) => tab(name, title, name === view))),
      list
        ? loaded(list, (data) => card(null, null, draw(data, app, list), pager(view, { ...fields, app }, data.next)))
        : loaded(search, none),
      !app && search.data?.complete === false && h("p.muted", "Some subspaces were not searched. If your tasks are in one, open it under Keys and choose Queues in here."),
    ],
  };
}

export function tasksView(fields, signal) {
  const samples = new Map();
  /** Jobs a second over the last half minute in which this view was open. */
  function rate({ name, done }, now) {
    const seen = [...(samples.get(name) ?? []).filter(([at]) => at < now && at > now - 30), [now, done]];
    samples.set(name, seen);
    return seen.length > 1 ? `${rounded(Math.max(0, done - seen[0][1]) / (now - seen[0][0]))}/s` : "–";
  }
  return section("tasks", "task-queues", fields, signal, ({ rows, now }, app, list) => {
    const row = (queue) => {
      const to = (jobState) => ({ href: link("jobs", { app, queue: queue.name, state: jobState }) });
      const number = (jobState) => h("a.count", { ...to(jobState), "aria-label": `${count(queue[jobState])} ${jobState}` }, count(queue[jobState]));
      return {
        key: queue.name,
        cells: [
          h("div.tools", h("a.entry", to(Object.keys(TONES).find((name) => queue[name])), h("strong", h("bdi", queue.name))), queue.paused && badge("warning", "paused")),
          number("waiting"), queue.oldest_due_at ? duration(now - queue.oldest_due_at) : "–", number("delayed"), number("running"),
          isDeserted(queue) ? badge("warning", "none") : count(queue.workers),
          number("done"), rate(queue, now),
          queue.dead ? h("a.badge.critical", to("dead"), count(queue.dead), " dead") : number("dead"),
          h("div.tools.end", pauseAction(list, app, queue)),
        ],
      };
    };
    const columns = ["Waiting", "Oldest job", "Delayed", "Running", "Workers", "Done", "Rate", "Dead letters", "Actions"];
    return rows.length
      ? table(["Queue.title", ...columns.map((title) => `${title}.num${title === "Actions" ? ".bare" : ""}`)], rows.map(row))
      : empty("No queues", "A queue appears with its first job or worker.");
  });
}

const isDeserted = (queue) => !queue.workers && !queue.paused && Boolean(queue.oldest_due_at || queue.running);

export const workersView = (fields, signal) => section("workers", "workers", fields, signal, ({ rows, now }, app) => {
  const row = (worker) => ({
    key: worker.id,
    cells: [
      [h("strong", h("bdi", worker.name)), h("div.mono.muted", worker.id)],
      worker.alive ? badge("good dot", "alive") : badge("critical dot", "dead"),
      [worker.queues].flat().map((queue, index) => [index > 0 && ", ", h("a", { href: link("jobs", { app, queue, state: "running" }) }, h("bdi", queue))]),
      count(worker.running), worker.async_slots ? `${count(worker.slots)} + ${count(worker.async_slots)} async` : count(worker.slots), when(worker.started_at, now),
    ],
  });
  return rows.length
    ? [
        table(["Worker.title", "Health", "Queues.grow", "Jobs held.num", "Concurrency.num", "Started.num"], rows.map(row)),
        rows.some((worker) => !worker.alive) && h("p.muted.foot", "The next worker that runs removes the dead workers, and requeues their jobs."),
      ]
    : empty("No workers", "Start a worker with kvorum worker MODULE:APP.");
});

const crumbs = (app, path, ...more) =>
  h("ol.breadcrumbs", { "aria-label": "Place" },
    h("li", h("a", { href: link("tasks", { app }) }, "Tasks")), path.length > 0 && h("li", names(path)), more.map((each) => h("li", each)));

/** Arguments in JSON are a list and an object; in a line, they look like a call. */
function call({ arguments: given }) {
  if (!given) return h("span.preview", "large arguments");
  const inner = given.preview.replace(/^\[\[(.*)\],\{\}\]$/s, "($1)").replace(/^\[\[\],(\{.*\})\]$/s, "$1");
  return preview({ ...given, preview: inner });
}

export function jobsView(fields, signal) {
  const { app, queue, state: jobState = "waiting" } = fields;
  const found = poll(signal, 2, () => ask("jobs", { ...fields, state: jobState }));
  const picked = new Set();
  const pick = (ids) => (event) => (ids.forEach((id) => (event.target.checked ? picked.add(id) : picked.delete(id))), state.draw());
  const canPick = () => state.editing && jobState !== "done";
  const [timeTitle, timeField] = { waiting: ["Due", "due_at"], delayed: ["Due", "due_at"], running: ["Started", "started_at"] }[jobState] ?? ["Ended", "finished_at"];
  const row = (job, now) => ({
    key: job.id,
    cells: [
      h("div.picked",
        canPick() && h("input", { type: "checkbox", "aria-label": `Select ${job.id}`, checked: picked.has(job.id), onchange: pick([job.id]) }),
        h("div", h("a.entry", { href: link("job", { app, id: job.id }) }, h("strong", taskName(job.task))), call(job))),
      job.state === "done" ? job.result && preview(job.result) : [
        job.state === "running" && job.progress && h("div", h("bdi.preview", job.progress)),
        job.error && h("bdi.preview.critical", job.headline),
      ],
      attempts(job),
      job.state === "done" ? (job.run_s === null ? `≤ ${exact(job.finished_at - job.started_at)}` : exact(job.run_s)) : job.priority,
      job.held ? `after ${counted(job.after, "job")}` : when(job[timeField], now),
    ],
  });
  const tile = (stats, name) =>
    h("li", h("a.card", { href: link("jobs", { app, queue, state: name, text: fields.text, task: fields.task }), "aria-current": name === jobState ? "page" : null },
      h("span.muted", capital(name)), " ", !fields.task && h("span.value", { class: name === "dead" && stats.dead > 0 && "critical" }, count(stats[name]))));
  const onsubmit = (event) => (event.preventDefault(), (location.hash = link("jobs", { ...fields, from: null, text: event.target.text.value })));
  const filter = () => h("form.tools.search", { onsubmit, role: "search" },
    h("input", { name: "text", type: "search", size: 26, value: fields.text, placeholder: "Task, arguments or error", "aria-label": "Filter" }), h("button", "Filter"));
  let isSearching = false;
  /** Go to the next page that has a match. */
  async function searchOn(from) {
    isSearching = true;
    state.draw();
    try {
      for (let page; !signal.aborted; from = page.next) {
        page = await ask("jobs", { ...fields, state: jobState, from });
        if (page.rows.length || !page.next) return signal.aborted || (location.hash = link("jobs", { ...fields, from }));
      }
    } catch (error) {
      isSearching = false;
      warn(error);
    }
  }
  function draw({ rows, next, stats, path, now }) {
    const all = rows.map((job) => job.id);
    for (const id of picked) if (!all.includes(id)) picked.delete(id); // a job that comes back is not picked
    const isDone = jobState === "done";
    return [
      fields.task
        ? crumbs(app, path, h("a", { href: link("by-task", { app, queue }) }, h("bdi.names", queue)), h("bdi.names", fields.task))
        : crumbs(app, path, h("bdi.names", queue)),
      stats.paused && banner("warning", "This queue is paused: workers take none of its jobs."),
      isDeserted(stats) && banner("warning", "No worker serves this queue. ", h("a", { href: link("runbooks", { alert: "KvorumQueueWithoutWorkers" }) }, "Runbook")),
      h("ul.states", { "aria-label": "States" }, Object.keys(TONES).map((name) => tile(stats, name))),
      h("section.card",
        h("div.card-head",
          canPick() && rows.length > 0
            ? h("div.tools",
                h("label.check", h("input", { type: "checkbox", checked: picked.size === all.length, onchange: pick(all) }), "Select all"),
                jobActions(found, signal, app, jobState, rows.filter((job) => picked.has(job.id)), picked))
            : h("h2", `${capital(jobState)} jobs`),
          filter()),
        rows.length
          ? table(["Task.title.call", `${isDone ? "Result" : jobState === "running" ? "Progress, last error" : "Last error"}.outcome`, "Attempts.num", `${isDone ? "Took" : "Priority"}.num`, `${timeTitle}.num`],
              rows.map((job) => row(job, now)))
          : empty(next ? "No match so far" : `No ${jobState} jobs`, (fields.text || fields.task) && `None ${next ? "of these 1,000 " : ""}${fields.text ? "matches the filter" : "is of this task"}. `,
              next && button(isSearching ? "Searching…" : "Search on", () => searchOn(next), { disabled: isSearching })),
        ["done", "cancelled"].includes(jobState) && h("p.muted.foot", !fields.task && "The count is an all-time total. ", "A job is listed for as long as its task keeps it."),
        pager("jobs", fields, next)),
    ];
  }
  const tools = () => found.data && [pauseAction(found, app, found.data.stats), jobSearch(app)];
  return { main: found, draw: () => [heading("Jobs", editsHint("retry, cancel or pause"), tools()), loaded(found, draw)] };
}

export function jobView({ app, id }, signal) {
  // Unchanged values keep their objects, and with them their layout.
  const kept = (job, part) => job?.[part] && job[part].tag === found.data?.job?.[part]?.tag && (job[part] = found.data.job[part]);
  const found = poll(signal, 2, () => ask("job", { app, id }).then((answer) => (kept(answer.job, "arguments"), kept(answer.job, "result"), answer)));
  const fact = (name, text) => text != null && text !== false && h("div", h("dt.muted", name), h("dd", text));
  const value = (title, shown, isCall) =>
    shown && card(title, h("span.muted", bytes(shown.size), shown.cut && "; the first 128 KiB are shown"), valueBox(shown, shown.form, title, isCall));
  function draw({ job, worker, path, now }) {
    if (!job) return [crumbs(app, path), card(null, null, empty("There is no such job", "The job was deleted or purged, or belongs to another subspace."))];
    const hasRun = job.started_at !== null && ["running", "done", "dead"].includes(job.state);
    return [
      crumbs(app, path, h("a", { href: link("jobs", { app, queue: job.queue, state: job.state }) }, h("bdi.names", job.queue)), h("bdi.names", job.id)),
      card(h("bdi", job.task), badge(TONES[job.state] + " dot", job.state),
        h("dl.facts",
          fact("Attempts", attempts(job)), fact("Starts", job.starts > Number(job.attempts) && count(job.starts)),
          fact("Priority", job.priority), fact("Enqueued", when(job.enqueued_at, now)),
          fact("Due", job.held && job.due_at < now ? `after ${counted(job.after, "job")}` : when(job.due_at, now)),
          fact("Expires", job.expires_at && job.started_at === null && job.finished_at === null && when(job.expires_at, now)), fact("Waited", hasRun && exact(job.started_at - job.due_at)),
          fact("Started", job.started_at && when(job.started_at, now)),
          job.run_s === null ? fact("Held for", hasRun && exact((job.finished_at ?? now) - job.started_at)) : fact("Ran for", exact(job.run_s)),
          fact("Ended", job.finished_at && when(job.finished_at, now)), fact("Worker", job.worker && h("bdi.mono", worker ?? job.worker)))),
      job.awaited > 0 && card("Waits for", h("span.muted", `${count(job.awaited)} of ${counted(job.after, "job")} not done`,
        job.awaited > job.waits_for.length && `; the first ${job.waits_for.length} are shown`),
        table(["Job.title", "State"], job.waits_for.map((each) => ({
          key: each.id,
          cells: [
            h("a.entry", { href: link("job", { app, id: each.id }) }, h("strong", taskName(each.task ?? each.id))),
            badge(TONES[each.state] ?? "critical", each.state ?? "gone"),
          ],
        })))),
      job.meta && card("Meta", null, h("pre.value-box", { tabindex: 0, role: "group", "aria-label": "Meta" }, job.meta)),
      job.interruptions.length > 0 && card("Interruptions", h("span.muted", "These starts used no attempt"),
        table(["Reason.title", "Number.num", "When.num"], job.interruptions.map(([number, at, reason]) => ({ key: number, cells: [h("bdi", reason), count(number), when(at, now)] })))),
      job.progress && card("Progress", null, h("pre.value-box", { tabindex: 0, role: "group", "aria-label": "Progress" }, job.progress)),
      job.error && card("Last error", null, h("pre.value-box", { tabindex: 0, role: "group", "aria-label": "Last error" }, job.error)),
      job.earlier.length > 0 && card("Earlier errors", job.failures > job.earlier.length + 1 && h("span.muted", `of ${counted(job.failures, "failure")}`),
        job.earlier.map(([number, at, error, headline]) => h("details.foot", { key: number },
          h("summary", `Failure ${number}`, at && [", ", when(at, now)], ": ", h("bdi", headline)),
          h("pre.value-box", { tabindex: 0, role: "group", "aria-label": `Failure ${number}` }, error)))),
      h("div.split.halves", value("Arguments", job.arguments, true), value("Result", job.result)),
    ];
  }
  const tools = () => found.data?.job && jobActions(found, signal, app, found.data.job.state, [found.data.job]);
  return { main: found, draw: () => [heading("Job", "", tools()), loaded(found, draw)] };
}
