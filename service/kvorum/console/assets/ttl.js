// The end of a key: its time to live or its lease, in words and in forms.

import { h } from "./dom.js";
import { duration, field } from "./parts.js";

export const TTL_INPUT = { name: "ttl_s", type: "number", min: 0.1, max: 315360000, step: "any" };

/** The time that the key of a resource has left. */
export const timeLeft = (found) => duration(found.data.ttl_s - found.age());

/** What a new value does to the end of a key that exists. */
export function keeps(found) {
  const { lease, ttl_s: ttl } = found.data;
  if (lease) return `The key stays bound to lease ${lease}.`;
  return ttl === null ? "The key has no time to live." : `The key keeps its time to live: ${timeLeft(found)} left.`;
}

/** An empty field is refused, so no key stays for ever by an oversight. */
export function ttlFields(isForEver) {
  const onchange = ({ target }) => (target.form.ttl_s.disabled = target.checked);
  return [
    field("Time to live in seconds", h("input", { ...TTL_INPUT, required: true, disabled: isForEver })),
    h("label.check", h("input", { type: "checkbox", checked: isForEver, onchange }), "Keep the key for ever"),
  ];
}

/** What those fields hold, for a request. */
export const ttlOf = (typed) => ({ ttl_s: Number(typed.ttl_s ?? 0) });

/** Why a key is missing: "expired", "deleted", or null if its history does not tell. Reads miss an expired key before history has that. */
export function fate({ value, history }) {
  const latest = history?.values[0];
  if (value || !latest) return null;
  return ["delete", "clear"].includes(latest.type) ? "deleted" : "expired";
}
