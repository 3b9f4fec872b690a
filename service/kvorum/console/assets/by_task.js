// The tasks of one queue, each with its counts, failures and run times.

import { h } from "./dom.js";
import { button, count, counted, empty, link, table, taskName } from "./parts.js";
import { ask, state, warn } from "./state.js";
import { exact, section } from "./tasks.js";

const ROWS = 50;
const COUNTED = ["waiting", "delayed", "running", "dead"];
const ORDERS = { task: "Name", failures: "Failed attempts", dead: "Dead letters", waiting: "Waiting", done: "Done", mean_s: "Mean run time" };

export function byTaskView(fields, signal) {
  let [text, order, most] = ["", "task", ROWS];
  /** The lists as far as "Count all" has read them; they are not refreshed. */
  let whole = null;

  async function countAll(app, { queue, lists }) {
    const mine = (whole = { lists: structuredClone(lists), isBusy: true });
    try {
      for (const [name, list] of Object.entries(mine.lists)) {
        while (list.next && whole === mine && !signal.aborted) {
          state.draw();
          const more = await ask("count-jobs", { app, queue, state: name, from: list.next });
          list.counts.push(...more.counts);
          list.counts = [...summed(list.counts)];
          list.next = more.next;
        }
      }
    } catch (error) {
      warn(error);
    }
    mine.isBusy = false;
    state.draw();
  }

  return section("by-task", "task-totals", fields, signal, (data, app) => {
    const { queue, queues } = data;
    if (queue === null) return empty("No queues", "A queue appears with its first job or worker.");
    const lists = whole?.lists ?? data.lists;
    const tasks = new Map(data.rows.map((each) => [each.task, { ...each }]));
    for (const name of COUNTED) {
      for (const [task, number] of lists[name].counts) tasks.set(task, { task, ...tasks.get(task), [name]: number });
    }
    const rows = [...tasks.values()]
      .filter(({ task }) => task.toLowerCase().includes(text.toLowerCase()))
      .sort((a, b) => (order === "task" ? 0 : (b[order] ?? 0) - (a[order] ?? 0)) || a.task.localeCompare(b.task));
    const row = (each) => {
      const to = (name) => link("jobs", { app, queue, state: name, task: each.task });
      const number = (name) => {
        const shown = count(each[name] ?? 0) + (lists[name]?.next ? "+" : "");
        return h(name === "dead" && each.dead ? "a.badge.critical" : "a.count", { href: to(name), "aria-label": `${shown} ${name}` }, shown);
      };
      return {
        key: each.task,
        cells: [
          h("a.entry", { href: to([...COUNTED, "done", "cancelled"].find((name) => each[name])) }, h("strong", taskName(each.task))),
          ...[...COUNTED, "done", "cancelled"].map(number), count(each.failures ?? 0),
          each.done ? exact(each.mean_s) : "–", each.longest_s ? exact(each.longest_s) : each.done ? "< 0.1 s" : "–",
        ],
      };
    };
    const set = (change) => (event) => (change(event.target.value), state.draw());
    const choice = (title, options, chosen, onchange) =>
      h("label.tools", h("span.muted", title), h("select.choice", { onchange }, options.map(([value, name]) => h("option", { key: value, value, selected: value === chosen }, name))));
    const open = COUNTED.filter((name) => lists[name].next);
    const read = COUNTED.flatMap((name) => lists[name].counts).reduce((sum, [, number]) => sum + number, 0);
    const columns = ["Waiting", "Delayed", "Running", "Dead", "Done", "Cancelled", "Failed attempts", "Mean run", "Longest run"];
    return [
      h("div.card-head",
        h("div.tools",
          choice("Queue", queues.map((name) => [name, name]), queue, (event) => (location.hash = link("by-task", { ...fields, app, queue: event.target.value }))),
          choice("Sort by", Object.entries(ORDERS), order, set((value) => (order = value)))),
        h("input", { type: "search", placeholder: "Name of a task", "aria-label": "Name of a task", oninput: set((value) => (text = value)) })),
      rows.length
        ? table(["Task.title", ...columns.map((title) => `${title}.num`)], rows.slice(0, most).map(row))
        : empty("No tasks", text ? "No task has such a name." : "A task appears with its first job."),
      rows.length > most && h("p.foot", button(`Show all ${count(rows.length)}`, set(() => (most = Infinity)))),
      (whole || open.length > 0) && h("p.foot",
        `${counted(read, "job")} counted. `,
        open.length > 0 && `A + marks a count that may be higher: there are more ${open.join(", ")} jobs, perhaps of further tasks. `,
        whole && "These four counts are not refreshed. ",
        open.length > 0 && !whole?.isBusy && [button("Count all", () => countAll(app, { queue, lists })), " "],
        whole && button(whole.isBusy ? "Stop" : "Refresh", set(() => (whole = null)))),
      h("p.muted.foot", "Done, cancelled, failed attempts and run times are all-time figures.",
        data.untallied > 0 && ` They leave out ${counted(data.untallied, "job")} that kvorum 0.4.0 finished.`),
    ];
  }, { queue: fields.queue }, 10);
}

const summed = (pairs) => pairs.reduce((sums, [task, number]) => sums.set(task, (sums.get(task) ?? 0) + number), new Map());
