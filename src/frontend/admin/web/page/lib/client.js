// Sends requests to the cluster.

import { Store } from "./ui.js";

/** How long a request may take, in milliseconds. Longer than an election. */
const TIMEOUT = 8000;

/** An error response, or no response (status 0). */
export class RequestError extends Error {
  constructor(message, status = 0, { errorCode = 0, index = 0 } = {}) {
    super(message);
    this.status = status;
    /** The `errorCode` of the keys API. */
    this.code = errorCode;
    /** The current index of the keys, if the response contains it. */
    this.index = index;
  }

  /** Whether the user lacks a right. */
  get isRefusal() {
    return this.status === 401;
  }
}

/** Asks the members in the order of `urls`, until one responds. */
export class Client extends Store {
  constructor(origin) {
    super();
    /** Base URLs of the members, those that respond first. `Monitor` updates it. */
    this.urls = [origin];
    /** The header `Authorization`, after a login. */
    this.authorization = null;
    this.user = "";
    /** Whether the cluster accepts only users, and not this one. */
    this.needsLogin = false;
    /** The directory that the views show. Some users may not read the root, which is "". */
    this.directory = "";
  }

  /** Throws an error if the cluster does not accept this user. */
  async login(user, password) {
    const utf8 = String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`));
    const authorization = `Basic ${btoa(utf8)}`;
    await this.#first((url) => this.send(url, "/v2/status", { headers: { Authorization: authorization } }));
    this.authorization = authorization;
    this.user = user;
    this.needsLogin = false;
    this.changed();
  }

  requireLogin() {
    this.needsLogin = true;
    this.changed();
  }

  setDirectory(path) {
    this.directory = path.replace(/\/+$/, "");
    this.changed();
  }

  /** Reads a path. Returns the JSON and the headers of the response. */
  async get(path, signal) {
    const response = await this.#first((url) => this.send(url, path, { signal }), signal);
    return { json: await response.json(), headers: response.headers };
  }

  /** Reads the bytes of a value. The JSON of a key contains only valid UTF-8. */
  async getBytes(key) {
    const response = await this.#first((url) => this.send(url, `${keyPath(key)}?raw=true`, {}));
    return new Uint8Array(await response.arrayBuffer());
  }

  /** Changes a key. Only one member is asked, because the first one may have applied the change. */
  async change(method, path, form) {
    const [url] = this.urls;
    const response = await this.send(url, path, { method, body: new URLSearchParams(form) });
    return response.json();
  }

  /** Repeats a request with the next member if one does not respond or is not ready. */
  async #first(request, signal) {
    let error;
    for (const url of this.urls) {
      try {
        return await request(url);
      } catch (failure) {
        if (signal?.aborted || (failure.status && failure.status < 500)) throw failure;
        error = failure;
      }
    }
    throw error;
  }

  /** Sends a request to one member. Throws a `RequestError` unless the response is successful. */
  async send(url, path, { signal, timeout = TIMEOUT, ...options }) {
    const signals = [signal, timeout && AbortSignal.timeout(timeout)].filter(Boolean);
    const headers = { ...(this.authorization && { Authorization: this.authorization }), ...options.headers };
    let response;
    try {
      // "include" also sends the certificate of the user.
      response = await fetch(url + path, {
        cache: "no-store", credentials: "include", ...options, headers, signal: AbortSignal.any(signals),
      });
    } catch {
      throw new RequestError(`${url} does not respond`);
    }
    if (response.ok) return response;
    const body = await response.json().catch(() => ({}));
    const text = [body.message, body.cause].filter(Boolean).join(": ") || `status ${response.status}`;
    throw new RequestError(response.status === 401 ? this.#refusal(path, options.method) : text, response.status, body);
  }

  #refusal(path, method = "GET") {
    const key = decodeURIComponent(path.replace(/^\/v2\/keys|\?.*/g, ""));
    return `${this.user || "A guest"} has no right to ${method === "GET" ? "read" : "change"} ${key}`;
  }
}

/** The path of a key in the API. */
export function keyPath(key) {
  return `/v2/keys${key.split("/").map(encodeURIComponent).join("/")}`;
}

/** The path of a directory. Rights such as `/services/*` apply to it only with the slash at the end. */
export function directoryPath(key) {
  return `${keyPath(key)}/`;
}
