// How to use and change this cluster, with its own addresses.

import { html, useStore } from "../lib/ui.js";
import { isPrivate } from "../cluster/state.js";
import { CommandList, quote } from "./commands.js";

export function HelpView({ monitor }) {
  const { members, own, client, isEditable, hasV2 } = useStore(monitor);
  const usesTls = client.urls[0].startsWith("https:");
  return html`<section class="help" aria-labelledby="help-title">
    <h1 id="help-title">Help</h1>
    <h2>Use the keys</h2>
    ${usesTls && html`<p>If your computer does not know the authority of the certificates, add <code>--cacert FILE</code> to
      <code>curl</code> and <code>--ca-file FILE</code> to <code>quorate</code>.</p>`}
    <${CommandList} client=${client} items=${!hasV2 ? v3Commands(client) : [
      { what: "Set a key", curl: ["/v2/keys/hello", "-XPUT", "-d", "value=world"], etcdctl: "set /hello world" },
      { what: "Read it", curl: ["/v2/keys/hello"], etcdctl: "get /hello" },
      { what: "Register a service for 60 seconds. Repeat this every 20 seconds while it runs", curl: ["/v2/keys/services/web", "-XPUT", "-d", "value=10.0.0.7:80", "-d", "ttl=60"], etcdctl: "set /services/web 10.0.0.7:80 --ttl 60" },
      { what: "Wait for the next change of a service", curl: ["/v2/keys/services?wait=true&recursive=true"], etcdctl: "watch --recursive /services" },
    ]} />
    ${hasV2 && !isEditable && html`<p>This page only reads. To change keys on it, start the member with <code>-web-editing</code>.</p>`}
    ${own?.status.selfHealing ? html`<h2>Add or replace a machine</h2>
      <p>Start a machine with the same settings, but with its own name and address. The cluster heals itself, so it needs no command.</p>`
    : html`<${ByHand} members=${members} client=${client} usesTls=${usesTls} secret=${own?.status.secret} />`}
    <h2>Keyboard</h2>
    <p>In the list of keys, the arrow keys move, open and close. <kbd>Enter</kbd> shows a key, and <kbd>End</kbd> goes to
      the last one, and loads all keys before it.</p>
  </section>`;
}

/** For a cluster that does not heal itself. */
function ByHand({ members, client, usesTls, secret }) {
  const stopped = members.find((member) => member.failingSince && member.listed.name);
  return html`<h2>Add a machine</h2>
    <p>First tell the cluster, then start the new member. It copies the data, and then gets its vote. Replace the words in
      capitals. An odd number of members is best: three members survive the loss of one, five the loss of two.</p>
    <${CommandList} client=${client} items=${addMember(members, usesTls, secret)} />
    <h2>Replace a machine</h2>
    <p>Remove the lost member. Then add the new machine as above, with an empty data directory.</p>
    <${CommandList} client=${client} items=${[
      ...(stopped ? [] : [{ what: "List the members with their IDs", etcdctl: "member list" }]),
      { what: stopped ? `Remove ${stopped.name}` : "Remove the lost member", etcdctl: `member remove ${stopped?.id ?? "ID"}` },
    ]} />`;
}

/** For a member without the v2 API. */
function v3Commands({ urls, login }) {
  const etcdctl = ["quorate ctl --endpoints", quote(urls.join(",")), ...(login ? ["--user", quote(login.name)] : [])].join(" ");
  return [
    { what: "Set a key", shell: `${etcdctl} put /hello world` },
    { what: "Read it", shell: `${etcdctl} get /hello` },
    { what: "Follow the changes of all services", shell: `${etcdctl} watch --prefix /services/` },
  ];
}

/** The commands that add a member to this cluster. */
function addMember(members, usesTls, secret = "none") {
  const started = members.filter((member) => member.listed.name);
  const peers = started.flatMap(({ listed }) => listed.peerURLs.map((url) => `${listed.name}=${url}`));
  const peersUseTls = peers.some((peer) => peer.includes("=https:"));
  const url = `${peersUseTls ? "https" : "http"}://ADDRESS:7001`;
  const start = [
    `quorate -name NAME${started.some(({ listed }) => isPrivate(listed)) ? "" : " -addr ADDRESS:4001"} -peer-addr ADDRESS:7001`,
    ...(secret === "none" ? [] : ["-cluster-secret-file FILE"]),
    ...(usesTls ? ["-cert-file CERT -key-file KEY"] : []),
    ...(peersUseTls ? ["-peer-cert-file CERT -peer-key-file KEY -peer-trusted-ca-file AUTHORITY"] : []),
    "-initial-cluster-state existing",
    `-initial-cluster ${quote([...peers, `NAME=${url}`].join(","))}`,
  ];
  return [
    { what: "On any machine", etcdctl: `member add NAME ${url}` },
    { what: "On the new machine", shell: start.join(" \\\n  ") },
  ];
}
