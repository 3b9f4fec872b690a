// Values as Python stores them: an integer is a counter of eight bytes, and any other value is JSON.
const { isUtf8 } = require("node:buffer");

function encode(value) {
  if (value == null || (typeof value === "number" && !Number.isFinite(value))) {
    throw new TypeError(`${value} cannot be stored`);
  }
  if (typeof value !== "bigint" && !Number.isSafeInteger(value)) return Buffer.from(JSON.stringify(value));
  const fits = BigInt.asIntN(64, BigInt(value)) === BigInt(value);
  return fits && isCounter(counter(value)) ? counter(value) : Buffer.from(String(value));
}

/** An integer beyond 2**53 becomes a BigInt. Inside a list or an object, JSON.parse rounds it. */
function decode(stored) {
  if (isCounter(stored)) return integer(stored.readBigInt64LE());
  const text = stored.toString();
  return /^\s*-?\d+\s*$/.test(text) ? integer(BigInt(text)) : JSON.parse(text);
}

function integer(big) {
  return Number.isSafeInteger(Number(big)) ? Number(big) : big;
}

function counter(number) {
  const stored = Buffer.alloc(8);
  stored.writeBigInt64LE(BigInt(number));
  return stored;
}

function isCounter(stored) {
  if (stored.length !== 8) return false;
  try {
    JSON.parse(stored.toString());
    return !isUtf8(stored);
  } catch {
    return true;
  }
}

/** Thrift returns an i64 as an object, which turns into Infinity beyond 2**53. */
function fromInt64(int64) {
  return integer(int64.toBuffer().readBigInt64BE());
}

module.exports = { encode, decode, counter, fromInt64 };
