// A value as JSON, text or hex. JSON is laid out token by token, so that no number is rounded.

import { h } from "./dom.js";

export const FORMS = { json: "JSON", text: "Text", hex: "Hex" };
const TOKEN = /"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:"]+/g;
const INDENT_MAX = 20;
const COLOURED_MAX = 5000;

/** Pairs of a text and its class. */
function laidOut(json) {
  const tokens = json.match(TOKEN) ?? [];
  let depth = 0;
  const line = () => "\n" + "  ".repeat(Math.min(depth, INDENT_MAX));
  return tokens.map((token, place) => {
    if (token === "{" || token === "[") return depth++, [token + line()];
    if (token === "}" || token === "]") return depth--, [line() + token];
    if (token === "," || token === ":") return [token + (token === "," ? line() : " ")];
    if (token[0] === '"') return [token, tokens[place + 1] === ":" ? "json-name" : "json-string"];
    return [token, /^[{[]/.test(token) ? null : "json-literal"];
  });
}

const hexLines = (hex) => (hex.match(/.{1,32}/g) ?? []).map((line) => line.match(/../g));

/** What an editor begins with. */
export function draftOf(value, form) {
  const text = value.forms[form];
  if (form === "hex") return hexLines(text).map((pairs) => pairs.join(" ")).join("\n");
  return form === "json" ? laidOut(text).map(([part]) => part).join("") : text;
}

/** Why a value cannot be edited in this form, if so. */
export function obstacle(value, form) {
  if (value.size > (form === "hex" ? 18 : 56) * 1024) return `This value is too large to edit as ${FORMS[form]}. Use kvorum set.`;
  return form === "text" && value.forms.text.includes("\r") && "A browser would change the line ends of this text. Edit it as Hex.";
}

function content(value, form) {
  if (form === "text") return value.forms.text;
  if (form === "json") {
    const parts = laidOut(value.forms.json);
    if (parts.length > COLOURED_MAX) return draftOf(value, form);
    return parts.map(([text, kind]) => (kind ? h("span", { class: kind }, text) : text));
  }
  const letter = (pair) => (pair >= "20" && pair < "7f" ? String.fromCharCode(parseInt(pair, 16)) : "·");
  return hexLines(value.forms.hex)
    .map((pairs, row) => `${(16 * row).toString(16).padStart(6, "0")}  ${pairs.join(" ").padEnd(47)}  ${pairs.map(letter).join("")}`)
    .join("\n");
}

export function valueBox(value, form, label = "Value") {
  value.drawn ??= {};
  value.drawn[form] ??= value.size ? content(value, form) : h("span.muted", "empty");
  return h("pre.value-box", { class: form, tabindex: 0, role: "group", "aria-label": label }, value.drawn[form]);
}
