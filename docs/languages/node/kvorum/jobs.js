const { randomBytes } = require("node:crypto");
const { encode, decode, counter } = require("./encoding");

const TASKS = "kvorum.tasks";
let latest = 0;

/** Asks a Python worker to run a task, and returns the job's id. */
async function enqueue(db, queue, task, ...args) {
  // The clock has only milliseconds, and jobs run in the order of their microseconds.
  const clock = Date.now() * 1000;
  const now = (latest = latest >= clock && latest < clock + 1000 ? latest + 1 : clock);
  const id = now.toString(16).padStart(14, "0") + randomBytes(7).toString("hex");
  const stored = encode([args, {}]);
  const large = stored.length > 1000;
  const job = { id, task, queue, priority: 0, state: "waiting", lane: "", attempts: 0 };
  const record = encode({ ...job, enqueued: now / 1e6, due: now / 1e6, arguments: large || stored.toString("base64") });
  const operation = (type, key, value) => ({ type, key: db.pack([TASKS, ...key]), value });
  await db.commit(
    ...(large ? [operation("set", ["arguments", id], stored)] : []),
    operation("set", ["job", id], record),
    operation("set", ["queue", queue, "waiting", "", 0, now, id], record),
    operation("ADD", ["count", queue, "waiting"], counter(1)),
    operation("MAX", ["format"], counter(1)),
  );
  return id;
}

/** Waits for a job's end, and returns what the task returned. */
async function result(db, id, { signal } = {}) {
  const key = [TASKS, "job", id];
  for (;;) {
    const { value: job, version } = await db.read(key, signal);
    if (!job) throw new Error(`job ${id} is gone`);
    if (job.state === "done") return decodeResult(db, job);
    if (["dead", "cancelled"].includes(job.state)) throw new Error(`job ${id} is ${job.state}: ${job.error ?? ""}`);
    await db.watch(key, version, { signal }).next();
  }
}

async function decodeResult(db, job) {
  if (!job.result) return null;
  if (job.result !== true) return decode(Buffer.from(job.result, "base64"))[0];
  const large = await db.get([TASKS, "result", job.id]);
  if (!large) throw new Error(`job ${job.id} is gone`);
  return large[0];
}

module.exports = { enqueue, result };
