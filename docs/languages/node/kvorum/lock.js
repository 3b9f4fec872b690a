const { hostname } = require("node:os");
const { setTimeout: sleep } = require("node:timers/promises");
const tuple = require("fdb-tuple");
const { encode, fromInt64 } = require("./encoding");
const { rangeEnd } = require("./keys");

const FAMILY = "kvorum.locks";

class LockLost extends Error {
  constructor(cause) {
    super("the lock is lost", { cause });
  }
}

/**
 * Waits for the lock that Python calls db.lock(name), and holds the lock while `work(lock)` runs.
 *
 * - `lock.set` writes only if the lock is still held at the commit. A paused program can lose a lock without noticing.
 * - `lock.signal` aborts if the lock is lost. withLock then throws LockLost.
 * - `lock.token` is the fencing token, which grows with each holder.
 *
 * A `ttlMs` of 15 s or more leaves time for a failover. The option `signal` ends the wait for the lock.
 */
async function withLock(db, name, work, { ttlMs = 30_000, signal } = {}) {
  const queue = Buffer.concat([db.pack(name), Buffer.of(0x03)]);
  const holder = encode(`${hostname()}:${process.pid}`);
  const asked = performance.now();
  const grant = await db.write("grantLease", { ttl_ms: ttlMs, queue, holder });
  const lease = { lease_id: grant.lease_id };
  const token = fromInt64(grant.place);
  const place = Buffer.concat([queue, tuple.pack([token])]);
  const held = new AbortController();
  const renewal = renew(db, lease, ttlMs, asked, held.signal).catch((cause) => held.abort(new LockLost(cause)));

  async function set(key, value) {
    const guard = { type: "IF_EQUAL", key: place, value: holder, column_family: FAMILY };
    const reply = await db.commit(guard, { type: "set", key: db.pack(key), value: encode(value) });
    if (reply.unmet) throw new LockLost();
  }

  try {
    // After a slow grant, "first" may be out of date.
    if (!grant.first || performance.now() - asked > ttlMs / 3) {
      await wait(db, queue, place, signal ? AbortSignal.any([held.signal, signal]) : held.signal);
    }
    signal?.throwIfAborted();
    const result = await work({ set, token, signal: held.signal });
    held.signal.throwIfAborted();
    return result;
  } catch (error) {
    throw error?.name === "AbortError" && held.signal.aborted ? held.signal.reason : error;
  } finally {
    held.abort();
    await renewal;
    await db.write("revokeLease", lease).catch(() => {}); // without renewals, the lease ends by itself
  }
}

/** Returns when this place is the first. It watches only the place ahead, so a release wakes one waiter. */
async function wait(db, queue, place, signal) {
  const range = { begin_key: queue, end_key: rangeEnd(place), column_family: FAMILY };
  const request = { ...range, reverse: true, limit: 2, consistency: "linearizable" };
  for (;;) {
    const reply = await db.call((stub) => stub.getKeys(request), signal);
    const [own, ahead] = reply.keys;
    if (!own?.equals(place)) throw new LockLost();
    if (!ahead) return;
    await db.watchPacked(FAMILY, ahead, reply.read_version, signal).next();
  }
}

/** Throws when the lease may have ended. A lease's time counts from the request, not from the reply. */
async function renew(db, lease, ttlMs, asked, signal) {
  function send(stub) {
    asked = performance.now();
    return stub.renewLease(lease);
  }
  for (;;) {
    await sleep(Math.max(0, asked + ttlMs / 3 - performance.now()), null, { signal });
    await db.retry(send, { deadline: asked + ttlMs, signal });
  }
}

module.exports = { withLock, LockLost };
