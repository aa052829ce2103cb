// Runs a cluster of member processes on loopback ports.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

export const PROGRAM = process.env.QUORATE ?? "target/release/quorate";

export class Cluster {
  /**
   * Starts the first `running` of the members n1, n2, ... Returns when they are healthy. With TLS, all
   * URLs are `https`. With `tls: "mutual"`, clients need a certificate, except at the `ownUrl` that the test uses.
   */
  static async start(size, flags = [], { tls = false, running = size } = {}) {
    const cluster = new Cluster();
    cluster.tls = tls;
    const scheme = tls ? "https" : "http";
    cluster.dir = await mkdtemp(join(tmpdir(), "quorate-web-"));
    const ports = await freePorts(3 * size);
    cluster.members = Array.from({ length: size }, (_, at) => ({
      name: `n${at + 1}`,
      url: `${scheme}://127.0.0.1:${ports[at]}`,
      peerUrl: `${scheme}://127.0.0.1:${ports[size + at]}`,
      ownUrl: tls === "mutual" ? `http://127.0.0.1:${ports[2 * size + at]}` : `${scheme}://127.0.0.1:${ports[at]}`,
    }));
    if (tls) {
      const hosts = cluster.members.map(({ name }) => `${name}=127.0.0.1`);
      execFileSync(PROGRAM, ["cert", "--dir", join(cluster.dir, "certs"), "member", ...hosts], { stdio: "ignore" });
    }
    cluster.flags = flags;
    for (const member of cluster.members.slice(0, running)) cluster.run(member);
    for (const member of cluster.members.slice(0, running)) await until(() => isHealthy(member));
    return cluster;
  }

  run(member, ...flags) {
    const peers = this.members.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(",");
    member.process = spawn(PROGRAM, [
      "-name", member.name, "-data-dir", join(this.dir, member.name), "-initial-cluster", peers,
      "-listen-client-urls", [...new Set([member.url, member.ownUrl])].join(","), "-advertise-client-urls", member.url,
      "-listen-peer-urls", member.peerUrl, "-initial-advertise-peer-urls", member.peerUrl,
      ...(this.tls ? this.#certificates(member) : []), ...this.flags, ...flags,
    ], { stdio: "ignore" });
  }

  #certificates({ name }) {
    const file = (file) => join(this.dir, "certs", name, file);
    return [
      "-cert-file", file("server.crt"), "-key-file", file("server.key"),
      "-peer-cert-file", file("peer.crt"), "-peer-key-file", file("peer.key"), "-peer-trusted-ca-file", file("peer-ca.crt"),
      ...(this.tls === "mutual" ? ["-trusted-ca-file", file("ca.crt"), "-client-cert-auth"] : []),
    ];
  }

  /** Starts a killed member again. Returns when it is healthy. */
  async restart(member, ...flags) {
    this.run(member, ...flags);
    await until(() => isHealthy(member));
  }

  /** Adds a member without a vote, and starts it. */
  async addStandby() {
    const [url, peerUrl] = (await freePorts(2)).map((port) => `http://127.0.0.1:${port}`);
    const body = JSON.stringify({ peerURLs: [peerUrl], standby: true });
    const response = await fetch(`${this.url}/v2/members`, { method: "POST", body, headers: { "Content-Type": "application/json" } });
    assert(response.ok, await response.text());
    this.members.push({ name: `n${this.members.length + 1}`, url, peerUrl, ownUrl: url });
    this.run(this.members.at(-1), "-initial-cluster-state", "existing");
  }

  /** The URL of the first running member. */
  get url() {
    return this.members.find((member) => !member.process.killed).ownUrl;
  }

  async leader() {
    const response = await fetch(`${this.url}/v2/members/leader`);
    const { name } = await response.json();
    return this.members.find((member) => member.name === name);
  }

  /** Sends a request for a key to the first running member, like curl. */
  async keys(method, path, form, headers) {
    const response = await fetch(`${this.url}/v2/keys${path}`, { method, body: form && new URLSearchParams(form), headers });
    return response.json();
  }

  /** Calls a method of the v3 API. */
  async call(path, body = {}, headers = {}) {
    const response = await fetch(`${this.url}/v3/${path}`, { method: "POST", body: JSON.stringify(body), headers });
    assert(response.ok, `${path}: ${await response.clone().text()}`);
    return response.json();
  }

  async stop() {
    for (const { process } of this.members) process?.kill("SIGKILL");
    await rm(this.dir, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Calls `write` again and again, like another client, until the returned function is called. */
export function keepWriting(interval, write) {
  let isStopped = false;
  const done = (async () => {
    for (let round = 0; !isStopped; round++) await Promise.all([write(round), sleep(interval)]);
  })();
  return () => {
    isStopped = true;
    return done;
  };
}

async function isHealthy({ ownUrl }) {
  const response = await fetch(`${ownUrl}/health`).catch(() => null);
  return response?.ok ?? false;
}

/** Waits until `condition` returns true, for at most 30 s. */
export async function until(condition) {
  const deadline = Date.now() + 30_000;
  while (!(await condition())) {
    if (Date.now() > deadline) throw new Error(`not true within 30 s: ${condition}`);
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

const FIRST_PORT = 20_000;
const PORT_COUNT = 12_000;
// Test processes that run at the same time begin at different ports.
let portsSeen = process.pid * 97;

/** Returns free ports below the ephemeral ones, so that no connection takes the port of a killed member. */
async function freePorts(number) {
  const ports = [];
  while (ports.length < number) {
    const port = FIRST_PORT + (portsSeen++ % PORT_COUNT);
    if (await isFree(port)) ports.push(port);
  }
  return ports;
}

function isFree(port) {
  return new Promise((resolve) => {
    const server = createServer().once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}
