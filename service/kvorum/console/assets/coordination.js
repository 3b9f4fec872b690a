// Locks, leases and queues.

import { h } from "./dom.js";
import {
  action, badge, card, confirm, count, counted, duration, editsHint, empty, heading, link, loaded, names, pager, preview, table,
} from "./parts.js";
import { ask, insist, poll, repeat, resource, write } from "./state.js";
import { atOnce, jobList } from "./tasks.js";

const WAITERS_SHOWN = 8;

export function locksView(fields, signal) {
  const locks = poll(signal, 2, () => ask("locks", fields));
  const who = (place) => h("li", h("bdi", place.who), h("div.muted", `lease ${place.lease}`));
  const line = (places, length) => [
    h("ol.line", places.slice(0, WAITERS_SHOWN).map(who)),
    length > WAITERS_SHOWN && h("div.muted", `and ${count(length - WAITERS_SHOWN)} more`),
  ];
  const lockRow = ({ path, kind, line: [first, ...rest], length }) => ({
    cells: [
      [names(path), h("div.muted", `fencing token ${first.token}`)],
      badge("neutral", kind),
      [h("bdi", first.who), h("div.muted", `lease ${first.lease} · TTL ${duration(first.ttl_s)}`)],
      rest.length ? line(rest, length - 1) : h("span.muted", "nobody"),
    ],
  });
  const semaphoreRow = (each) => ({ cells: [names(each.path), count(each.length), line(each.line, each.length)] });
  function draw({ rows, next }) {
    const semaphores = rows.filter(({ kind }) => kind === "semaphore");
    const others = rows.filter(({ kind }) => kind !== "semaphore");
    return [
      !rows.length && card(null, null,
        empty("Nobody holds a lock", "Only the subspaces that you may read were searched. A program takes a lock with db.lock(name).")),
      others.length > 0 && card(null, null, table(["Name.title", "Kind", "Held by", "Waiting"], others.map(lockRow))),
      semaphores.length > 0 && card("Semaphores", null,
        table(["Name.title", "Hold or wait.num", "In order of request"], semaphores.map(semaphoreRow)),
        h("p.muted.foot", "With N permits, the first N hold one, and the others wait. Only the semaphore's programs know N.")),
      rows.length > 0 && h("p.muted", "To take a lock from a program that is stuck: ", h("code", "kvorum lease revoke LEASE --url URL")),
      pager("locks", fields, next),
    ];
  }
  const about = "Locks, semaphores and elections: who holds them, and who waits.";
  return { main: locks, draw: () => [heading("Locks", about), loaded(locks, draw)] };
}

export function leasesView(fields, signal) {
  const leases = poll(signal, 3, () => ask("leases", { from: Number(fields.from ?? 0) }));
  const row = (lease) => ({ key: lease.lease_id, cells: [h("span.mono", lease.lease_id), duration(lease.ttl_s), count(lease.keys)] });
  const draw = ({ rows, next }) => card(null, null,
    rows.length
      ? table(["Lease.title", "Time to live.num", "Keys.num"], rows.map(row))
      : empty("No leases", "Locks, workers and db.lease() create leases."),
    pager("leases", fields, next));
  const about = "A lease expires unless it is renewed in time. Its keys expire with it.";
  return { main: leases, draw: () => [heading("Leases", about), loaded(leases, draw)] };
}

export function queuesView({ folder }, signal) {
  const stats = new Map();
  const found = poll(signal, 30, async () => {
    const answer = await ask("find-queues", { folder });
    await Promise.all(answer.queues.filter(({ queue }) => !stats.has(queue)).slice(0, 10).map(({ queue }) => look(queue)));
    return answer;
  });
  insist(signal, found);
  function look(queue) {
    if (!stats.has(queue)) stats.set(queue, resource(() => ask("queue", { queue })));
    return stats.get(queue).load();
  }
  // One queue after the other: the cost does not grow with their number.
  repeat(signal, 0.7, async () => {
    const asked = (each) => stats.get(each.queue)?.askedAt ?? 0;
    const next = found.data?.queues.toSorted((one, other) => asked(one) - asked(other))[0];
    if (next && Date.now() - asked(next) > 2000) await look(next.queue);
  });
  const draw = ({ queues, apps, complete }) => card(null, null,
    queues.length
      ? table(["Queue.title", "Waiting.num", "Oldest job.num", "Delayed.num", "Running.num", "Workers.num", "Done.num", "Dead letters.num"],
          queues.map((each) => queueRow(each, stats.get(each.queue))))
      : empty(complete ? "No queues" : "No queues found so far", "A program creates a queue with kvorum.Queue(db, name). Celery's queues appear here too."),
    queues.some((each) => each.celery) && h("p.muted.foot", "For Celery, Running counts the messages that workers hold, including prefetched tasks and countdowns."),
    apps.length > 0 && h("p.muted.foot", "The queues of tasks have ", h("a", { href: link("tasks", { folder }) }, "a view of their own"), "."),
    !complete && h("p.muted.foot", "Some subspaces were not searched. If you miss a queue, open its subspace under Keys."));
  return { main: found, draw: () => [heading("Queues", "Jobs that wait, run, or have failed permanently."), loaded(found, draw)] };
}

function queueRow({ queue, name, path, celery }, stats) {
  const { oldest, ...counts } = stats?.data ?? {};
  const letters = link("dead-letters", { queue });
  return {
    key: queue,
    class: stats?.error && "stale",
    cells: [
      [
        h("div.tools", h("a.entry", { href: letters }, h("strong", h("bdi", name))), celery && badge("neutral", "Celery")),
        h("div.muted", names(path)),
        stats?.error && h("div.muted", "stale: " + stats.error.text),
      ],
      count(counts.waiting),
      oldest ? [duration(oldest.age_s + stats.age()), !celery && h("div.short", preview(oldest))] : "–",
      count(counts.delayed), count(counts.running),
      counts.workers === 0 && counts.waiting + counts.running > 0 ? badge("warning", "none") : count(counts.workers),
      count(counts.done),
      counts.dead ? h("a.badge.critical", { href: letters }, count(counts.dead), " dead") : count(counts.dead),
    ],
  };
}

export function deadLettersView(fields, signal) {
  const letters = poll(signal, 5, () => ask("dead-letters", fields));
  async function take(name, job, done) {
    const { found } = await write(name, { queue: fields.queue, id: job.id });
    await letters.load();
    return found ? done : "This dead letter was already retried or discarded.";
  }
  const subject = (job) => (job.task ? h("bdi.preview", job.task.task || "unknown task") : preview(job));
  const retry = (job) => atOnce(take("retry", job, "The job is back in its queue."));
  const retryAll = (jobs) => confirm(`Retry ${counted(jobs.length, "job")}?`, "Retry", [h("p", "These jobs will run again."), jobList(jobs.map(subject))], async () => {
    for (const job of jobs) await write("retry", { queue: fields.queue, id: job.id });
    await letters.load();
    return "The jobs are back in their queue.";
  });
  const discard = (job) => confirm("Discard this job?", "Discard",
    [h("p", "The job will be deleted, and will never run."), jobList([subject(job)])],
    () => take("discard", job, "The job was discarded."));
  const row = (job) => ({
    key: job.id,
    cells: [
      [subject(job), h("div.mono.muted", job.task?.id || job.id)],
      job.task ? h("bdi", job.error) : h("details", h("summary", h("bdi", job.headline || "no reason was given")), h("pre.trace", job.error)),
      count(job.attempts),
      job.due_at ? `${duration(Date.now() / 1000 - job.due_at)} ago` : "–",
      h("div.tools.end", action("Retry", () => retry(job)), action("Discard", () => discard(job), { class: "danger" })),
    ],
  });
  const draw = ({ rows, next, path, celery }) => [
    h("ol.breadcrumbs", { "aria-label": "Place" }, h("li", h("a", { href: link("queues") }, "Queues")), h("li", names(path))),
    card(null, null,
      rows.length
        ? table(["Job.title.job", "Error.grow", celery ? "Workers lost.num" : "Attempts.num", celery ? "Set aside.num" : "Due.num", "Actions.num.bare"], rows.map(row))
        : empty("No dead letters", "No job of this queue has failed permanently."),
      pager("dead-letters", fields, next)),
  ];
  const hint = () => [letters.data?.celery ? "Messages that Celery's broker has set aside." : "Jobs whose last attempt has failed.", editsHint("retry them")];
  const tools = () => letters.data?.rows.length > 1 && action("Retry this page", () => retryAll(letters.data.rows));
  return { main: letters, draw: () => [heading("Dead letters", hint(), tools()), loaded(letters, draw)] };
}
