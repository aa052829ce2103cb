// Sends requests to the cluster.

import { Store } from "./ui.js";

/** How long a request may take, in milliseconds. Longer than an election. */
const TIMEOUT = 8000;

/** An error code of the keys API. */
export const KEY_NOT_FOUND = 100;
/** Its message is "Raft Internal Error" whatever has happened, so only its cause is shown. */
const RAFT_INTERNAL = 300;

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
    /** `{name, password}` from the login form. A user with a certificate has none. */
    this.login = null;
    /** Whether the cluster accepts only users, and not this one. */
    this.needsLogin = false;
    /** The `user` as the cluster sees it, and the `directories` that this user may read. The root is "". */
    this.caller = { user: "", directories: [""] };
    /** The directory that the views show. */
    this.directory = "";
  }

  get user() {
    return this.caller.user;
  }

  /** Whether the user may read only some of the keys. */
  get isRestricted() {
    return !this.caller.directories.includes("");
  }

  /** A user may have permissions only for single keys, or for keys that only v3 sees. */
  get mayReadDirectory() {
    return this.caller.directories.length > 0 || this.directory !== "";
  }

  /** Changes whenever the page must forget what it has read. */
  get scope() {
    return JSON.stringify([this.caller, this.directory]);
  }

  /** Throws an error if the cluster does not accept this user. */
  async logIn(login) {
    const response = await this.#first((url) => this.send(url, "/v2/status?caller=true", { headers: basic(login) }));
    const { caller = { user: login.name, directories: [] } } = await response.json();
    this.login = login;
    this.#setCaller(caller);
  }

  /** Reads the status of a member. The first member also decides who the user is, and when a login has ended. */
  async readStatus(url, timeout) {
    const { login } = this;
    const decides = () => url === this.urls[0] && login === this.login;
    try {
      const status = await (await this.send(url, "/v2/status?caller=true", { timeout })).json();
      if (status.caller && decides()) this.#setCaller(status.caller);
      return status;
    } catch (error) {
      if (error.isRefusal && decides()) {
        this.login = null;
        this.needsLogin = true;
        this.changed();
      }
      throw error;
    }
  }

  #setCaller(caller) {
    if (!this.needsLogin && JSON.stringify(caller) === JSON.stringify(this.caller)) return;
    const stays = caller.user === this.user && caller.directories.some((directory) => contains(directory, this.directory));
    this.needsLogin = false;
    this.caller = caller;
    this.setDirectory(stays ? this.directory : caller.directories[0] ?? "");
  }

  setDirectory(path) {
    this.directory = cleanKey(path);
    this.changed();
  }

  /** Changes to the user's directory above or below a key, unless the present one is such a directory. */
  approach(key) {
    const isNear = (directory) => contains(directory, key) || contains(key, directory);
    const near = [this.directory, ...this.caller.directories].find(isNear);
    if (near !== undefined) this.setDirectory(near);
  }

  /** Reads a path. Returns the JSON and the headers of the response. */
  async get(path, signal) {
    const response = await this.#first((url) => this.send(url, path, { signal }), signal);
    return { json: await response.json(), headers: response.headers };
  }

  /** Reads keys from the state of one member, which needs no leader. `Monitor` says if that state may be old. */
  getKeys(path, parameters, signal) {
    return this.get(`${path}?${new URLSearchParams({ ...parameters, quorum: false })}`, signal);
  }

  /** Reads the bytes of a value. The JSON of a key contains only valid UTF-8. */
  async getBytes(key) {
    const response = await this.#first((url) => this.send(url, `${keyPath(key)}?raw=true&quorum=false`));
    return new Uint8Array(await response.arrayBuffer());
  }

  /** Calls a method of the v3 API, which takes a token in place of a password. */
  async callV3(url, method, request) {
    const post = async (path, body, headers) => {
      const response = await this.send(url, `/v3/${path}`, { method: "POST", body: JSON.stringify(body), headers });
      return response.json();
    };
    const { token } = this.login && this.user ? await post("auth/authenticate", this.login) : {};
    return post(method, request, token && { Authorization: token });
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

  /**
   * Sends a request to one member. Throws a `RequestError` unless the response is successful.
   * @param {string} url @param {string} path @param {RequestInit & {timeout?: number?}} [options]
   */
  async send(url, path, { signal, timeout = TIMEOUT, ...options } = {}) {
    const signals = [signal, timeout && AbortSignal.timeout(timeout)].filter(Boolean);
    const headers = { ...(this.login && basic(this.login)), ...options.headers };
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
    const parts = body.errorCode === RAFT_INTERNAL && body.cause ? [body.cause] : [body.message, body.cause];
    const text = parts.filter(Boolean).join(": ") || `status ${response.status}`;
    const isForKey = response.status === 401 && path.startsWith("/v2/keys");
    throw new RequestError(isForKey ? this.#refusal(path, options.method) : text, response.status, body);
  }

  #refusal(path, method = "GET") {
    const key = decodeURIComponent(path.replace(/^\/v2\/keys|\?.*/g, ""));
    return `${this.user || "A guest"} has no right to ${method === "GET" ? "read" : "change"} ${key}`;
  }
}

function basic({ name, password }) {
  return { Authorization: `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${name}:${password}`)))}` };
}

/** The key that a typed path stands for: `a//b/` is `/a/b`, and the root is "". */
export function cleanKey(path) {
  const names = [];
  for (const name of path.split("/")) {
    if (name === "..") names.pop();
    else if (name !== "" && name !== ".") names.push(`/${name}`);
  }
  return names.join("");
}

/** Whether a key is this directory, or is below it. */
export function contains(directory, key) {
  return `${key}/`.startsWith(`${directory}/`);
}

/** The path of a key in the API. */
export function keyPath(key) {
  return `/v2/keys${key.split("/").map(encodeURIComponent).join("/")}`;
}

/** The path of a directory. Rights such as `/services/*` apply to it only with the slash at the end. */
export function directoryPath(key) {
  return `${keyPath(key)}/`;
}
