// Runs a cluster of member processes on loopback ports.

import { execFileSync, spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

export const PROGRAM = process.env.QUORATE ?? "target/release/quorate";

export class Cluster {
  /**
   * Starts the first `running` of the members n1, n2, ... Returns when they are healthy. With TLS, all
   * URLs are `https`.
   */
  static async start(size, flags = [], { tls = false, running = size } = {}) {
    const cluster = new Cluster();
    cluster.tls = tls;
    const scheme = tls ? "https" : "http";
    cluster.dir = await mkdtemp(join(tmpdir(), "quorate-web-"));
    const ports = await freePorts(2 * size);
    cluster.members = Array.from({ length: size }, (_, at) => ({
      name: `n${at + 1}`,
      url: `${scheme}://127.0.0.1:${ports[at]}`,
      peerUrl: `${scheme}://127.0.0.1:${ports[size + at]}`,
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

  run(member) {
    const peers = this.members.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(",");
    member.process = spawn(PROGRAM, [
      "-name", member.name, "-data-dir", join(this.dir, member.name), "-initial-cluster", peers,
      "-listen-client-urls", member.url, "-advertise-client-urls", member.url,
      "-listen-peer-urls", member.peerUrl, "-initial-advertise-peer-urls", member.peerUrl,
      ...(this.tls ? this.#certificates(member) : []), ...this.flags,
    ], { stdio: "ignore" });
  }

  #certificates({ name }) {
    const file = (file) => join(this.dir, "certs", name, file);
    return [
      "-cert-file", file("server.crt"), "-key-file", file("server.key"),
      "-peer-cert-file", file("peer.crt"), "-peer-key-file", file("peer.key"), "-peer-trusted-ca-file", file("peer-ca.crt"),
    ];
  }

  /** Starts a killed member again. Returns when it is healthy. */
  async restart(member) {
    this.run(member);
    await until(() => isHealthy(member));
  }

  async leader() {
    const response = await fetch(`${this.members.find((member) => !member.process.killed).url}/v2/members/leader`);
    const { name } = await response.json();
    return this.members.find((member) => member.name === name);
  }

  /** Sends a request for a key to the first running member, like curl. */
  async keys(method, path, form) {
    const { url } = this.members.find((member) => !member.process.killed);
    const response = await fetch(`${url}/v2/keys${path}`, { method, body: form && new URLSearchParams(form) });
    return response.json();
  }

  async stop() {
    for (const { process } of this.members) process?.kill("SIGKILL");
    await rm(this.dir, { recursive: true, force: true, maxRetries: 5 });
  }
}

async function isHealthy({ url }) {
  const response = await fetch(`${url}/health`).catch(() => null);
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
