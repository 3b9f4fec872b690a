// The same as python_client.py with Apache's library for Node.js: node_client.js FOLDER

const [folder] = process.argv.slice(2);
const thrift = require(`${folder}/node_modules/thrift`);
const service = require(`${folder}/gen-nodejs/TransactionalKV`);
const types = require(`${folder}/gen-nodejs/kvstore_types`);

let saved;

function fail(error) {
  console.error(error);
  process.exit(1);
}

function decoded(value) {
  if (Array.isArray(value)) return value.map(decoded);
  if (value === null || typeof value !== "object") return value;
  if ("times" in value) return Buffer.alloc(value.times, value.hex, "hex");
  if ("hex" in value) return Buffer.from(value.hex, "hex");
  if ("saved" in value) return saved[value.saved] + value.plus;
  const fields = Object.fromEntries(Object.entries(value.fields).map(([name, item]) => [name, decoded(item)]));
  return new types[value.struct](fields);
}

function encoded(value) {
  if (Buffer.isBuffer(value)) return { hex: value.toString("hex") };
  if (Array.isArray(value)) return value.map(encoded);
  if (value === null || typeof value !== "object") return value;
  if (value.buffer && typeof value.toNumber === "function") return value.toNumber();
  return Object.fromEntries(
    Object.entries(value)
      .filter(([, item]) => item !== null && item !== undefined)
      .map(([name, item]) => [name, encoded(item)]),
  );
}

async function converse(host, port, transport, protocol, steps) {
  const connection = thrift.createConnection(host, port, {
    transport: { buffered: thrift.TBufferedTransport, framed: thrift.TFramedTransport }[transport],
    protocol: { binary: thrift.TBinaryProtocol, compact: thrift.TCompactProtocol }[protocol],
  });
  connection.on("error", fail);
  const client = thrift.createClient(service, connection);
  saved = {};
  const replies = [];
  for (const step of steps) {
    const reply = encoded(await client[step.method](decoded(step.request)));
    if (step.save) saved[step.save[0]] = reply[step.save[1]];
    replies.push(reply);
  }
  connection.end();
  return replies;
}

async function main() {
  for await (const line of require("readline").createInterface({ input: process.stdin })) {
    console.log(JSON.stringify(await converse(...JSON.parse(line))));
  }
}

main().catch(fail);
