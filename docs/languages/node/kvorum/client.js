// Connections, login, retries and failover.
const { randomBytes } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const thrift = require("thrift");
const service = require("../gen-nodejs/TransactionalKV");

const SILENCE_MS = 3000; // after this time without a byte of the reply, a call tries the next address
const CALLS_MAX = 16; // further reads and writes wait; watches and renewals don't count
const TRANSIENT = ["UNAVAILABLE", "TIMEOUT", "INTERNAL", "OVERLOADED", "NOT_LEADER", "STALE", "FUTURE_VERSION"];
// The codes of an attempt that has changed nothing. A later release may add other codes.
const NOT_WRITTEN = [
  "BAD_REQUEST", "INVALID_ARGUMENT", "INVALID_KEY", "INVALID_OPERATION", "TOO_LARGE", "UNSUPPORTED",
  "CONFLICT", "TRANSACTION_TOO_OLD", "LEASE_NOT_FOUND", "NOT_A_COUNTER", "OVERFLOW", "FUTURE_VERSION",
  "NOT_LEADER", "UNAVAILABLE", "STALE", "OVERLOADED", "QUOTA_EXCEEDED", "UNAUTHENTICATED", "PERMISSION_DENIED",
];

/** A node's answer with an error code. */
class Refusal extends Error {
  constructor(code, text) {
    super(`${code}: ${text}`);
    this.code = code;
  }
}

/** A failed write that may have been applied, or may be applied later. */
class UnknownOutcome extends Error {}

/**
 * Thrift's buffered transport parses a reply from its start for each piece that arrives, which is too slow for a large
 * commit. This one gathers pieces for four times as long as the last parsing took, and reports each piece.
 */
function gatheringTransport(onPiece) {
  return class extends thrift.TBufferedTransport {
    static receiver(...args) {
      const parse = super.receiver(...args);
      const pieces = [];
      let parseAt = 0;
      function parsePieces() {
        const began = performance.now();
        parse(Buffer.concat(pieces.splice(0)));
        parseAt = performance.now() + 4 * (performance.now() - began);
      }
      return (piece) => {
        onPiece();
        if (pieces.push(piece) > 1) return; // the timer is set
        const waitMs = Math.min(parseAt - performance.now(), SILENCE_MS / 2);
        if (waitMs < 1) parsePieces();
        else setTimeout(parsePieces, waitMs);
      };
    }
  };
}

/**
 * A session makes one call at a time, under a client id of its own.
 * So other writes cannot push the outcome of a retried write out of the cluster's memory.
 */
class Session {
  ids = { client_id: randomBytes(16), request_id: 0 };

  async connect({ hostname, port }, { tls, tokenFile }, limits) {
    this.disconnect();
    const token = readFileSync(tokenFile, "utf8").trim();
    const transport = gatheringTransport(() => this.restartTimer?.());
    // Thrift's default for secureProtocol rules out TLS 1.3, which kvorum requires.
    const options = { ...tls, transport, secureProtocol: "TLS_method" };
    const connection = thrift.createSSLConnection(hostname.replace(/[[\]]/g, ""), Number(port), options);
    // Thrift never settles the calls of a broken connection.
    const broken = (error) => this.connection === connection && this.disconnect(error);
    this.connection = connection.on("error", broken).on("close", broken);
    this.stub = thrift.createClient(service, connection);
    try {
      await this.attempt((stub) => stub.authenticate({ token }), { ...limits, waitMs: 0 });
    } catch (error) {
      this.disconnect();
      throw error;
    }
  }

  async attempt(send, { deadline, waitMs, signal }) {
    signal?.throwIfAborted();
    const giveUp = () => this.disconnect(new Error("no reply from the node"));
    let timer;
    this.restartTimer = () => {
      clearTimeout(timer);
      timer = setTimeout(giveUp, Math.max(0, Math.min(waitMs + SILENCE_MS, deadline - performance.now())));
    };
    this.restartTimer();
    signal?.addEventListener("abort", giveUp);
    try {
      const reply = await new Promise((resolve, reject) => {
        this.reject = reject;
        // The stub fails only for a request that Thrift cannot encode or dispatch. No retry would help.
        send(this.stub, this.ids).then(resolve, (error) => this.disconnect(new Refusal("BAD_REQUEST", error.message)));
      });
      if (reply.error_code) throw new Refusal(reply.error_code, reply.error);
      return reply;
    } finally {
      this.restartTimer = null;
      clearTimeout(timer);
      signal?.removeEventListener("abort", giveUp);
    }
  }

  disconnect(error = new Error("the connection is closed")) {
    this.connection?.destroy();
    this.connection = null;
    this.reject?.(error);
  }
}

class Client {
  #failovers = 0; // selects the address
  #idle = [];
  #calls = 0;
  #waiting = [];

  /**
   * @param {string[]} config.addresses host:port of each node, or of one Kubernetes Service
   * @param {object} config.tls options of tls.connect, such as `ca`
   * @param {string} config.tokenFile read for each connection, so the token may be rotated
   * @param {number} [config.timeoutMs] for a read or write with all its retries
   */
  constructor(config) {
    this.config = { timeoutMs: 30_000, ...config };
    this.addresses = config.addresses.map((address) => new URL(`kvorums://${address}`));
  }

  /** Closes the connections. Call it after all other calls have ended. */
  close() {
    for (const session of this.#idle.splice(0)) session.disconnect();
  }

  /** A call whose error tells whether any attempt may have been applied. */
  async write(method, request) {
    let undecided = 0;
    try {
      return await this.call(async (stub, ids) => {
        undecided++;
        const reply = await stub[method]({ ...request, ...ids });
        if (NOT_WRITTEN.includes(reply.error_code)) undecided--;
        return reply;
      });
    } catch (cause) {
      throw undecided ? new UnknownOutcome("the outcome of the write is unknown", { cause }) : cause;
    }
  }

  /** Waits for its turn, and retries within the client's timeout. */
  async call(send, signal) {
    const deadline = performance.now() + this.config.timeoutMs;
    if (++this.#calls > CALLS_MAX) await new Promise((resolve) => this.#waiting.push(resolve));
    try {
      return await this.retry(send, { deadline, signal });
    } finally {
      this.#calls--;
      this.#waiting.shift()?.();
    }
  }

  /** Sends a request until the answer is final. All attempts have the same ids. */
  async retry(send, { deadline = Infinity, waitMs = 0, signal }) {
    const session = this.#idle.pop() ?? new Session();
    const limits = { deadline, waitMs, signal };
    session.ids.request_id++;
    let cause;
    try {
      for (let pause = 50; performance.now() < deadline; pause = Math.min(2 * pause, 1000)) {
        const address = this.addresses[this.#failovers % this.addresses.length];
        const reused = session.connection && session.address === address;
        Object.assign(session, { address, failovers: this.#failovers });
        try {
          if (!reused) await session.connect(address, this.config, limits);
          return await session.attempt(send, limits);
        } catch (error) {
          signal?.throwIfAborted();
          this.#recover(session, error, reused);
          cause = error;
        }
        const pauseMs = Math.min((pause * (1 + Math.random())) / 2, deadline - performance.now());
        await sleep(Math.max(0, Math.ceil(pauseMs)), null, { signal }).catch(() => signal.throwIfAborted());
      }
      throw new Error("the deadline has passed", { cause });
    } finally {
      if (this.#idle.length < 4 * CALLS_MAX) this.#idle.push(session);
      else session.disconnect();
    }
  }

  #recover(session, error, reused) {
    if (error.code === "UNAUTHENTICATED" && reused) return session.disconnect(); // the file may have a newer token
    if (error instanceof Refusal && !TRANSIENT.includes(error.code)) throw error;
    if (error.code === "OVERLOADED") return; // another node would do no better
    session.disconnect(); // with one address, the Service chooses a node for the next connection
    if (session.failovers === this.#failovers) this.#failovers++;
  }
}

module.exports = { Client, Refusal, UnknownOutcome };
