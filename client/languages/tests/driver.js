// Lets the tests call the example in Node.js: one line of JSON for each call, and one for each answer.
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const tuple = require("fdb-tuple");
const { encode, decode } = require("./kvorum/encoding");
const { enqueue, result } = require("./kvorum/jobs");
const { Database } = require("./kvorum/keys");
const { withLock } = require("./kvorum/lock");

const [addresses, caFile, tokenFile, seconds, subspace] = process.argv.slice(2);
const tls = { ca: readFileSync(caFile) };
const db = new Database({ addresses: addresses.split(","), tls, tokenFile, timeoutMs: seconds * 1000, subspace });
const input = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

// JSON.parse would round long integers, so they pass through it as strings such as "12n".
const toBig = (_, value) => (typeof value === "string" && /^-?\d+n$/.test(value) ? BigInt(value.slice(0, -1)) : value);
const fromBig = (_, value) => (typeof value === "bigint" ? `${value}n` : value);
const parse = (line) => JSON.parse(line.replace(/(?<=[ [])-?\d{16,}/g, '"$&n"'), toBig);
const answer = (line) => console.log(JSON.stringify(line, fromBig).replace(/"(-?\d+)n"/g, "$1"));
const explain = (error) => (error.cause ? `${error.message}: ${explain(error.cause)}` : error.message);

const commands = {
  pack: ({ key }) => tuple.pack(key).toString("hex"),
  unpack: ({ text }) => tuple.unpack(Buffer.from(text, "hex")),
  encode: ({ value }) => encode(value).toString("hex"),
  decode: ({ text }) => decode(Buffer.from(text, "hex")),
  get: ({ key }) => db.get(key),
  set: ({ key, value }) => db.set(key, value),
  increment: ({ key, number }) => db.increment(key, number),
  burst: ({ key, number }) => Promise.all(Array.from({ length: number }, () => db.increment(key))),
  call: ({ text, value }) => db.call((stub) => stub[text](value)),
  version: () => db.version(),
  async watch({ key, number }) {
    for await (const event of db.watch(key, number)) answer({ value: [event.type, tuple.unpack(event.key)] });
  },
  lock: ({ key, number }) => withLock(db, key, serve, { ttlMs: number * 1000 }),
  guarded: ({ key, value }, lock) => lock.set(key, value),
  lost: (_, { signal }) => signal.aborted || once(signal, "abort"),
  enqueue: ({ text, key }) => enqueue(db, "default", text, ...key),
  result: ({ text }) => result(db, text),
};

async function serve(lock) {
  if (lock) answer({ value: lock.token });
  for (let line; (line = (await input.next()).value); ) {
    const command = parse(line);
    if (command.do === "release") return;
    try {
      answer({ value: await commands[command.do](command, lock) });
    } catch (error) {
      answer({ error: explain(error) });
    }
  }
}

serve().finally(() => db.close());
