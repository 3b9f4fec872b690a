// A value as JSON, CBOR, text or hex. JSON is laid out token by token, so that no number is rounded; CBOR comes as JSON.

import { h } from "./dom.js";

export const FORMS = { cached: "Contents", cbor: "CBOR", json: "JSON", text: "Text", hex: "Hex" };
const TOKEN = /"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:"]+/g;
const INDENT_MAX = 20;
const COLOURED_MAX = 5000;
const LINE_MAX = 48;

/** Pairs of a text and its class. */
function laidOut(json, inOneLine = false) {
  const tokens = json.match(TOKEN) ?? [];
  let depth = 0;
  const line = () => (inOneLine ? "" : "\n" + "  ".repeat(Math.min(depth, INDENT_MAX)));
  return tokens.map((token, place) => {
    if (token === "{" || token === "[") return depth++, [token + line()];
    if (token === "}" || token === "]") return depth--, [line() + token];
    if (token === "," || token === ":") return [token + ((token === "," && line()) || " ")];
    if (token[0] === '"') return [token, tokens[place + 1] === ":" ? "json-name" : "json-string"];
    return [token, /^[{[]/.test(token) ? null : "json-literal"];
  });
}

/** The same for a job's arguments, which are stored as a list and an object: written as in a call. */
function laidOutAsCall(json) {
  const all = [[]];
  let depth = 0;
  for (const token of json.match(TOKEN)) {
    if (token === "}" || token === "]") depth--;
    depth > 2 || (depth === 2 && token !== ",") ? all.at(-1).push(token) : all.push([]);
    if (token === "{" || token === "[") depth++;
  }
  const between = json.length > LINE_MAX ? ",\n" : ", ";
  const parts = all.filter((tokens) => tokens.length).flatMap((tokens, place) => {
    const isNamed = tokens[1] === ":";
    const value = tokens.slice(isNamed ? 2 : 0).join("");
    return [[place ? between : ""], [isNamed ? `${tokens[0].slice(1, -1)}=` : "", "json-name"], ...laidOut(value, value.length <= LINE_MAX)];
  });
  return parts.length ? parts : [["none", "muted"]];
}

const hexLines = (hex) => (hex.match(/.{1,32}/g) ?? []).map((line) => line.match(/../g));

/** What an editor begins with. */
export function draftOf(value, form) {
  const text = value.forms[form];
  if (form === "hex") return hexLines(text).map((pairs) => pairs.join(" ")).join("\n");
  return form === "text" ? text : laidOut(text).map(([part]) => part).join("");
}

/** What was typed, without the layout that `draftOf` adds: that can be several times as large as the value. */
export function bare(form, text) {
  if (form === "text") return text;
  return form === "hex" ? text.replace(/(?<=^|\s)(\S\S)\s+/g, "$1") : (text.match(TOKEN) ?? []).join("");
}

/** The same for a request. JSON is checked as it was typed, so that an error names the right line. */
export function toStore(form, text) {
  try {
    if (form === "json" || form === "cbor") JSON.parse(text.replace(/^\ufeff/, ""));
  } catch (error) {
    throw { code: "invalid", text: `This is no JSON: ${error.message}. A string needs straight double quotes.` };
  }
  return bare(form, text);
}

/** Why a value cannot be edited in this form, if so. */
export function obstacle(value, form) {
  if (value.starred) return "This value names a session, and the console shows stars in place of that name.";
  if (form === "cached") return "These are only the texts and numbers in a cache's entry. Edit it as Hex.";
  if (value.cut) return tooLarge(form);
  if (form === "cbor" && value.lossy) return "As JSON, this value would lose its types, such as a UUID or bytes. Edit it as Hex.";
  return form === "text" && value.forms.text.includes("\r") && "A browser would change the line ends of this text. Edit it as Hex.";
}

export const tooLarge = (form) => `This value is too large to edit as ${FORMS[form]}. Use kvorum set.`;

function content(value, form, isCall) {
  if (form === "text" || form === "cached") return value.forms[form];
  if (form !== "hex") {
    const parts = (isCall ? laidOutAsCall : laidOut)(value.forms[form]);
    if (parts.length > COLOURED_MAX) return parts.map(([text]) => text).join("");
    return parts.map(([text, kind]) => (kind ? h("span", { class: kind }, text) : text));
  }
  const letter = (pair) => (pair >= "20" && pair < "7f" ? String.fromCharCode(parseInt(pair, 16)) : "·");
  return hexLines(value.forms.hex)
    .map((pairs, row) => `${(16 * row).toString(16).padStart(6, "0")}  ${pairs.join(" ").padEnd(47)}  ${pairs.map(letter).join("")}`)
    .join("\n");
}

export function valueBox(value, form, label = "Value", isCall = false) {
  value.drawn ??= {};
  value.drawn[form] ??= value.size ? content(value, form, isCall) : h("span.muted", "empty");
  return h("pre.value-box", { class: form, tabindex: 0, role: "group", "aria-label": label }, value.drawn[form]);
}
