// @ts-check
// Changes a key without overwriting the change of another client.
//
// Each change reads the key with a quorum, and compares it with what the user has seen. The write then has the
// condition that the key is still as it was read. If a heartbeat comes in between, the change begins again.
//
// Each v2 write replaces the TTL and ends the lease. So a v3 transaction changes the value of a key that expires.

import { KEY_NOT_FOUND, RequestError, directoryPath, keyPath } from "../lib/client.js";
import { sleep } from "../lib/repeat.js";
import { encode, percentEncode } from "../v3/bytes.js";

/** How often other clients may be faster between a read and the next request. */
const ATTEMPTS = 10;
/** Time between two attempts while the cluster does not respond, in milliseconds. */
const PAUSE = 500;
/** The error codes of a write whose condition does not hold. */
const CONDITION_FAILED = [KEY_NOT_FOUND, 101, 105];
/** With these statuses, the cluster may still apply a write. */
const UNANSWERED = [0, 500, 502, 503, 504];

/**
 * @typedef {{value?: string, ttl?: number, dir?: boolean, modifiedIndex: number}} Node
 * @typedef {{modRevision: number, lease: string?, grantedTtl: number?}} Pair What v3 knows about a key that expires.
 * @typedef {{url: string, index: number, node?: Node, pair?: Pair}} Stored A key at an index, read from a member.
 * @typedef {object} Write
 * @property {() => Promise<boolean>} send Returns whether the condition was met.
 * @property {{action: string, value?: string, ttl?: number}} event What the write adds to the history.
 * @typedef {{signal: AbortSignal, onDoubt: () => void}} Progress `onDoubt` is called if a write gets no answer.
 */

/** The key is not as the user has seen it, and nothing was written. */
export class Conflict extends RequestError {
  /** @param {string} message */
  constructor(message) {
    super(message, 412);
  }
}

export class Editor {
  /** Whether the member serves v3 as JSON, as far as the page knows. */
  #hasGateway = true;

  /** @param {import("../cluster/monitor.js").Monitor} monitor @param {string} key */
  constructor(monitor, key, isDir = false) {
    this.monitor = monitor;
    /** @type {import("../lib/client.js").Client} */
    this.client = monitor.client;
    this.key = key;
    this.path = isDir ? directoryPath(key) : keyPath(key);
  }

  /** @returns {Promise<Stored>} */
  async read() {
    const [url] = this.client.urls;
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      const stored = await this.#readNode(url);
      if (stored.node?.ttl === undefined || stored.node.dir || !this.#isSeenByV3()) return stored;
      const response = await this.client.send(url, `/debug/v3/keys?detail=true&prefix=${percentEncode(encode(this.key))}`);
      const [pair] = (await response.json()).items;
      if (pair?.modifiedIndex === stored.node.modifiedIndex) return { ...stored, pair };
    }
    throw tooBusy();
  }

  /** @param {string} url @returns {Promise<Stored>} */
  async #readNode(url) {
    try {
      const response = await this.client.send(url, `${this.path}?quorum=true&limit=1`);
      return { url, index: Number(response.headers.get("X-Etcd-Index")), node: (await response.json()).node };
    } catch (error) {
      if (error instanceof RequestError && error.code === KEY_NOT_FOUND) return { url, index: error.index };
      throw error;
    }
  }

  /** A member that was built without v3 must not take a key off its lease either. It refuses the read. */
  #isSeenByV3() {
    const { state, leases } = this.monitor.serving.status.v3;
    return (state === "on" || leases > 0) && !`${this.key}/`.startsWith("/_etcd/");
  }

  /** @param {string} value @param {string} ttl Empty for none. @param {Progress} progress */
  create(value, ttl, progress) {
    return this.#change(progress, ({ url, node }) => {
      if (node) throw new Conflict("This key exists already.");
      return this.#put(url, "prevExist=false", "create", value, ttl);
    });
  }

  /**
   * @param {Stored} opened The key as the user has seen it.
   * @param {string} value
   * @param {string?} ttl Empty for none, and `null` to keep the TTL or the lease.
   * @param {Progress} progress
   */
  update(opened, value, ttl, progress) {
    return this.#change(progress, (stored) => {
      const { url, node, pair } = stored;
      const change = describeChange(opened, stored, ttl !== null);
      if (change || !node) throw new Conflict(`Somebody else has ${change}. Copy your text, and open the key again.`);
      if (ttl === null && pair && this.#hasGateway) return this.#putValue(url, pair, value);
      if (pair?.lease) throw new RequestError("The page needs -enable-grpc-gateway to keep this key on its lease.", 404);
      const remaining = node.ttl === undefined ? "" : String(Math.max(1, node.ttl));
      return this.#put(url, `prevIndex=${node.modifiedIndex}`, "compareAndSwap", value, ttl ?? remaining);
    });
  }

  /** @param {{isDir: boolean, value: string}} shown @param {Progress} progress */
  delete(shown, progress) {
    return this.#change(progress, ({ url, node }) => {
      if (!node) throw new Conflict("This key no longer exists.");
      if (node.dir ? !shown.isDir : shown.isDir || node.value !== shown.value) {
        throw new Conflict("Somebody else has changed this key in the meantime.");
      }
      const path = `${this.path}?${node.dir ? "dir=true" : `prevIndex=${node.modifiedIndex}`}`;
      const send = () => isMet(this.client.send(url, path, { method: "DELETE" }));
      return { send, event: { action: node.dir ? "delete" : "compareAndDelete" } };
    });
  }

  /** @param {string} url @param {string} condition @param {string} action @param {string} value @param {string} ttl */
  #put(url, condition, action, value, ttl) {
    // Escaping all other characters too would make a large value three times as long.
    const body = `value=${value.replace(/[%&+;]/g, encodeURIComponent)}`;
    const options = { method: "PUT", body, headers: { "Content-Type": "application/x-www-form-urlencoded" } };
    const send = () => isMet(this.client.send(url, `${this.path}?${condition}&ttl=${ttl}&noValueOnSuccess=true`, options));
    return { send, event: { action, value, ttl: ttl ? Number(ttl) : undefined } };
  }

  /** @param {string} url @param {Pair} pair @param {string} value */
  #putValue(url, pair, value) {
    const key = btoa(encode(this.key));
    const transaction = {
      compare: [{ key, target: "MOD", result: "EQUAL", mod_revision: pair.modRevision }],
      success: [{ request_put: { key, value: btoa(encode(value)), ignore_lease: true } }],
    };
    const send = () => this.client.callV3(url, "kv/txn", transaction).then(({ succeeded }) => succeeded === true, (error) => {
      if (error.status !== 404) throw error;
      this.#hasGateway = false;
      return false;
    });
    return { send, event: { action: "set", value } };
  }

  /** @param {Progress} progress @param {(stored: Stored) => Write} plan */
  async #change({ signal, onDoubt }, plan) {
    /** @type {{base: Stored, write: Write}?} */
    let last = null;
    let isInDoubt = false;
    for (let attempt = 0; attempt < ATTEMPTS;) {
      try {
        const stored = await this.read();
        if (isInDoubt && last && (await this.#wasApplied(last.base, last.write, stored))) return;
        if (signal.aborted) return;
        last = { base: stored, write: plan(stored) };
        // Repeating a write is safe, because only one of them can meet the condition.
        if (await last.write.send()) return;
        attempt++;
      } catch (error) {
        if (!last || signal.aborted || !UNANSWERED.includes(/** @type {RequestError} */ (error).status ?? 0)) throw error;
        isInDoubt = true;
        onDoubt();
        await sleep(PAUSE);
      }
    }
    throw tooBusy();
  }

  /**
   * Because of its condition, a write can only be the first event of the key after its `base`.
   * @param {Stored} base @param {Write} write @param {Stored} stored
   */
  async #wasApplied(base, { event }, stored) {
    if (base.node && base.node.modifiedIndex === stored.node?.modifiedIndex) return false;
    const response = await this.client.send(stored.url, `${this.path}?wait=true&waitTimeout=0&waitIndex=${base.index + 1}`);
    const { action, node } = await response.json();
    return action === event.action && node.value === event.value && (!("ttl" in event) || node.ttl === event.ttl);
  }
}

/**
 * Says what another client has done to a key. Returns `null` for nothing, and for a heartbeat.
 * @param {Stored} opened @param {Stored} stored @param {boolean} replacesTtl
 */
function describeChange(opened, { node, pair }, replacesTtl) {
  if (!node) return "deleted this key, or it has expired";
  if (node.modifiedIndex === opened.node?.modifiedIndex) return null;
  if (node.value !== opened.node?.value) return "changed this key in the meantime";
  if ((pair?.lease ?? null) !== (opened.pair?.lease ?? null)) return "changed this key's lease";
  const ttlChange = "changed this key's time to live";
  if ((node.ttl === undefined) !== (opened.node?.ttl === undefined)) return ttlChange;
  if (node.ttl === undefined || pair?.lease) return null;
  // Without both TTLs, a heartbeat looks like a change. That matters only to a write that replaces the TTL.
  const [before, now] = [opened.pair?.grantedTtl, pair?.grantedTtl];
  return (before && now ? before !== now : replacesTtl) ? ttlChange : null;
}

/** @param {Promise<unknown>} request A v2 write with a condition. */
function isMet(request) {
  return request.then(() => true, (error) => (CONDITION_FAILED.includes(error.code) ? false : Promise.reject(error)));
}

function tooBusy() {
  return new RequestError("Other clients write this key all the time. Try again.", 409);
}
