// Shares keys, a lock and a job with Python programs in the subspace "shop".
const { readFileSync } = require("node:fs");
const tuple = require("fdb-tuple");
const { enqueue, result } = require("./kvorum/jobs");
const { Database } = require("./kvorum/keys");
const { withLock } = require("./kvorum/lock");

async function main(db) {
  const before = await db.version();

  await db.set(["users", 42], { name: "Ada" });
  console.log("user:", (await db.get(["users", 42])).name);

  console.log("visits:", await db.increment(["visits"]));

  for await (const event of db.watch(["users"], before)) {
    console.log("change:", event.type, `[${tuple.unpack(event.key).join(" ")}]`);
    break; // or wait for the next change
  }

  await withLock(db, ["report"], async (lock) => {
    const reports = ((await db.get(["reports"])) ?? 0) + 1;
    await lock.set(["reports"], reports);
    console.log("reports:", reports);
  });

  const job = await enqueue(db, "default", "shop.total", [3, 4]);
  console.log("total:", await result(db, job));
}

const [addresses, caFile, tokenFile] = process.argv.slice(2);
if (!tokenFile) {
  console.error("usage: node main.js HOST:PORT[,HOST:PORT...] CA_FILE TOKEN_FILE");
  process.exit(1);
}
const tls = { ca: readFileSync(caFile) };
const db = new Database({ addresses: addresses.split(","), tls, tokenFile, subspace: ["shop"] });
main(db).finally(() => db.close());
