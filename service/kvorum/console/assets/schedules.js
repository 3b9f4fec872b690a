// The schedules of tasks, stored and declared ones.

import { h } from "./dom.js";
import { action, badge, confirm, count, duration, empty, link, table } from "./parts.js";
import { TONES, atOnce, change, section, when } from "./tasks.js";

const LATE_S = 60;

/** "every 21600 s" as "every 6 h", in the largest unit that rounds nothing. */
function rule(text) {
  const seconds = Number(text.match(/^every (\S+) s$/)?.[1]);
  const unit = [["d", 86400], ["h", 3600], ["min", 60]].find(([, size]) => seconds % size === 0);
  return unit ? `every ${count(seconds / unit[1])} ${unit[0]}` : text;
}

function actions(list, app, { name, paused, stored }, isLate) {
  const pause = () => atOnce(change(list, "pause-schedule", { app, name, paused: !paused },
    () => (paused ? "The schedule continues with its next due time." : "The schedule is paused.")));
  const run = () => atOnce(change(list, "run-schedule", { app, name },
    (answer) => (answer.is_new ? "A job was enqueued." : "Nothing was enqueued: the last job has not finished.")));
  const remove = () => confirm("Remove this schedule?", "Remove",
    h("p", h("bdi", name), stored ? " will be deleted, and will enqueue no more jobs." : " will leave this list and the metrics. A worker whose code still declares the schedule creates it again."),
    () => change(list, "forget-schedule", { app, name }, () => "The schedule was removed."));
  return h("div.tools", // from the left, because only some rows have Remove
    action("Run now", run), action(paused ? "Resume" : "Pause", pause), (stored || isLate) && action("Remove", remove, { class: "danger" }));
}

export function schedulesView(fields, signal) {
  const draw = ({ rows, now }, app, list) => {
    const row = (each) => {
      const isLate = each.next_at !== null && now - each.next_at > LATE_S;
      return {
        key: each.name,
        cells: [
          [h("strong", h("bdi", each.name)), h("div.muted", h("bdi.mono", each.task), " in ", h("bdi", each.queue))],
          [h("bdi.mono", rule(String(each.when))), h("div.muted", each.stored ? "stored" : "declared")],
          each.last_at === null ? "not yet" : when(each.last_at, now),
          each.state ? h("a.badge", { class: TONES[each.state], href: link("job", { app, id: each.job }) }, each.state) : "–",
          each.paused ? badge("warning", "paused") : isLate ? badge("critical", `${duration(now - each.next_at)} late`) : when(each.next_at, now),
          actions(list, app, each, isLate),
        ],
      };
    };
    const onsubmit = (event) => (event.preventDefault(), (location.hash = link("schedules", { ...fields, app, from: null, text: event.target.text.value })));
    return [
      h("div.card-head", h("h2", "Schedules"),
        h("form.tools.search", { onsubmit, role: "search" },
          h("input", { name: "text", type: "search", value: fields.text, placeholder: "Start of a name", "aria-label": "Start of a name" }), h("button", "Filter"))),
      rows.length
        ? table(["Schedule.title", "When", "Last run.num", "Its job", "Next run.num", "Actions.num.bare"], rows.map(row))
        : empty("No schedules", fields.text ? "No name has this prefix." : "A schedule from app.set_schedule() appears at once. A schedule from app.schedule() appears when a worker runs it."),
    ];
  };
  return section("schedules", "schedules", fields, signal, draw, { from: fields.from, text: fields.text });
}
