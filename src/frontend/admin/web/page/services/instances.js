// @ts-check
// Groups keys into services, and decides the state of each instance. `quorate services` has the same rules.
//
// PREFIX/NAME/INSTANCE is an instance of the service NAME, and PREFIX/NAME a service with one instance. While
// the check of DIR/LEAF fails, that key is absent, and DIR/_down/LEAF says why.

import { addressProblem } from "./address.js";

/** How long an instance that is gone is listed, and how long a loss counts for flapping, in milliseconds. */
export const RECENT = 3_600_000;
/** An instance flaps if its key has gone this often. A restart or two are ordinary. */
export const FLAPPING_LOSSES = 3;
export const DOWN = "_down";

/** Characters of a reason that are shown. */
const REASON_LENGTH = 500;

/**
 * @typedef {{key: string, value: string, ttl?: number}} Entry A key that exists.
 * @typedef {{revision: number, time: number?, kind: string}} Change `kind` is `create`, `delete` or `expire`.
 * @typedef {object} Instance
 * @property {string} key
 * @property {"up" | "invalid" | "down" | "expired" | "removed"} state
 * @property {number?} since Milliseconds since 1970; `null` if the history does not tell.
 * @property {number} losses How often the key has gone recently.
 * @property {string} [value]
 * @property {number} [ttl]
 * @property {string} [reason]
 * @typedef {{name: string, instances: Instance[]}} Service
 */

/**
 * The service of an instance's key, or `null` for any other key.
 * @param {string} prefix Without a slash at its end.
 * @param {string} key
 */
export function serviceOf(prefix, key) {
  if (!key.startsWith(`${prefix}/`)) return null;
  const segments = key.slice(prefix.length + 1).split("/");
  return segments[0] === "" || segments.some((segment) => segment.startsWith("_")) ? null : segments[0];
}

/**
 * The key that says why an instance is down.
 * @param {string} key
 */
export function reasonKey(key) {
  return key.replace(/\/(?=[^/]*$)/, `/${DOWN}/`);
}

/**
 * The services. The sickest services and instances come first, and the others in the order of their names.
 * @param {string} prefix
 * @param {Entry[]} entries The keys below the prefix, with those in `_down`.
 * @param {Map<string, Change[]>} history The changes of each key, the oldest first.
 * @param {number} now
 * @returns {Service[]}
 */
export function groupServices(prefix, entries, history, now) {
  const isRecentLoss = (/** @type {Change} */ { kind, time }) => kind !== "create" && time !== null && now - time < RECENT;
  /** @type {Map<string, Omit<Instance, "key" | "losses">>} Later steps overrule earlier ones. */
  const states = new Map();
  for (const [key, changes] of history) {
    const last = changes.at(-1);
    if (!last || !isRecentLoss(last)) continue;
    states.set(key, { state: last.kind === "expire" ? "expired" : "removed", since: last.time });
  }
  // If the announcer of an instance that is down dies, only the reason expires.
  for (const [key, { state, since }] of states) {
    const last = history.get(reasonKey(key))?.at(-1);
    if (state !== "removed" || last?.kind !== "expire" || (last.time ?? 0) < (since ?? 0)) continue;
    states.set(key, { state: "expired", since: last.time });
  }
  for (const { key, value } of entries) {
    const [, directory, leaf] = key.match(/^(.*)\/_down\/([^/]+)$/s) ?? [];
    if (leaf) states.set(`${directory}/${leaf}`, { state: "down", ...parseReport(value) });
  }
  for (const { key, value, ttl } of entries) {
    const last = history.get(key)?.at(-1);
    const found = { since: last?.kind === "create" ? last.time : null, value, ttl };
    const reason = addressProblem(value);
    states.set(key, reason ? { state: "invalid", reason, ...found } : { state: "up", ...found });
  }

  /** @type {Map<string, Instance[]>} */
  const services = new Map();
  for (const [key, state] of [...states].sort(([a], [b]) => compare(a, b))) {
    const name = serviceOf(prefix, key);
    if (name === null) continue;
    if (!services.has(name)) services.set(name, []);
    services.get(name)?.push({ key, ...state, losses: history.get(key)?.filter(isRecentLoss).length ?? 0 });
  }
  const named = [...services].sort(([a], [b]) => compare(a, b));
  const listed = named.map(([name, instances]) => ({ name, instances: sickFirst(instances, (instance) => [instance]) }));
  return sickFirst(listed, ({ instances }) => instances);
}

/**
 * @template Item
 * @param {Item[]} items
 * @param {(item: Item) => Instance[]} instancesOf
 */
function sickFirst(items, instancesOf) {
  const levels = items.map((item) => summarize(instancesOf(item)).level);
  return [["bad"], ["warning"], ["good", "neutral"]].flatMap((group) => items.filter((_, at) => group.includes(levels[at])));
}

/** @param {string} a @param {string} b */
function compare(a, b) {
  return a < b ? -1 : 1;
}

/**
 * Reads the value of a key in `_down`. Any client can write one, so other text becomes the reason.
 * @param {string} value
 */
function parseReport(value) {
  let report = null;
  try {
    report = JSON.parse(value);
  } catch {
    // The value is not JSON.
  }
  const since = typeof report?.since === "string" ? Date.parse(report.since) : NaN;
  const reason = typeof report?.reason === "string" ? report.reason : value;
  return { since: Number.isNaN(since) ? null : since, reason: reason.slice(0, REASON_LENGTH) };
}

/** @param {Instance} instance */
export function isFlapping(instance) {
  return instance.losses >= FLAPPING_LOSSES;
}

/**
 * Says how these instances are: `{level: "bad", text: "2 up, 1 down"}`.
 * @param {Instance[]} instances
 */
export function summarize(instances) {
  const number = (/** @type {string} */ state) => instances.filter((instance) => instance.state === state).length;
  const [up, invalid, down, expired] = ["up", "invalid", "down", "expired"].map(number);
  const flapping = instances.filter(isFlapping).length;
  const problems = Object.entries({ invalid, down, expired, flapping }).filter(([, total]) => total > 0);
  // An instance that has expired may have been replaced already, so it is urgent only if none is left.
  const isUrgent = invalid + down > 0 || (up === 0 && expired > 0);
  const level = isUrgent ? "bad" : problems.length > 0 ? "warning" : up > 0 ? "good" : "neutral";
  return { level, text: [`${up} up`, ...problems.map(([state, total]) => `${total} ${state}`)].join(", ") };
}
