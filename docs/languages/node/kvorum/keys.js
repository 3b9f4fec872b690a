// Keys, counters and watches. A key is an array, such as ["users", 42].
const tuple = require("fdb-tuple");
const Int64 = require("node-int64");
const { Client } = require("./client");
const { encode, decode, counter, fromInt64 } = require("./encoding");

const LONG_POLL_MS = 5000;

// Every element of a tuple begins with a byte below 0x34.
const rangeEnd = (packed) => Buffer.concat([packed, Buffer.of(0x34)]);

/** Takes the config of Client, and the key of a `subspace`. */
class Database extends Client {
  /** The key's value, or undefined. */
  async get(key) {
    return (await this.read(key)).value;
  }

  async set(key, value) {
    await this.commit({ type: "set", key: this.pack(key), value: encode(value) });
  }

  /** Adds to a counter, and returns the sum. */
  async increment(key, by = 1) {
    const reply = await this.commit({ type: "INCREMENT", key: this.pack(key), value: counter(by) });
    return fromInt64(reply.numbers[0]);
  }

  /** The present version. To miss no change, take the version, then read, then watch. */
  async version() {
    const reply = await this.call((stub) => stub.getReadVersion({ consistency: "linearizable" }));
    return fromInt64(reply.read_version);
  }

  /**
   * Yields each change after a version, of a key and the keys below it.
   * An event's type is "set", "delete", or "clear" for the range from its key to its value.
   * The watch resumes after an outage. TRANSACTION_TOO_OLD means that changes are lost: read the keys again.
   */
  watch(key, version, { signal } = {}) {
    return this.watchPacked("default", this.pack(key), new Int64(BigInt(version).toString(16)), signal);
  }

  async *watchPacked(family, packed, version, signal) {
    const ranges = [{ begin_key: packed, end_key: rangeEnd(packed), column_family: family }];
    const request = { ranges, from_version: version, timeout_ms: LONG_POLL_MS };
    for (;;) {
      const reply = await this.retry((stub) => stub.watch(request), { waitMs: LONG_POLL_MS, signal });
      yield* reply.events;
      request.from_version = reply.resume_version;
    }
  }

  pack(key) {
    return Buffer.concat([tuple.pack(this.config.subspace), tuple.pack(key)]);
  }

  async read(key, signal) {
    const request = { key: this.pack(key), consistency: "linearizable" };
    const reply = await this.call((stub) => stub.get(request), signal);
    return { value: reply.found ? decode(reply.value) : undefined, version: fromInt64(reply.read_version) };
  }

  commit(...operations) {
    return this.write("atomicCommit", { read_version: 0, read_conflict_keys: [], operations });
  }
}

module.exports = { Database, rangeEnd };
