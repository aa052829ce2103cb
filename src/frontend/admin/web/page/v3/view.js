// What clients of the v3 API see: the history, the keys, the leases and the prefixes.

import { count, duration, plural } from "../lib/format.js";
import { html, useStore } from "../lib/ui.js";
import { unescapeBytes } from "./bytes.js";
import { PrefixChanges } from "./changes.js";
import { KeyHistory } from "./history.js";
import { Keys } from "./keys.js";
import { Lease, Leases } from "./leases.js";
import { Numbers } from "./parts.js";
import { Prefixes } from "./prefixes.js";

/** `path` is `/flat`, `/keys`, `/leases`, `/leases/ID`, `/prefixes/PREFIX`, `/changes/PREFIX` or `/history/KEY`. */
export function V3View({ monitor, path }) {
  // The lists come from the same member. Each member has its own history.
  const { client, serving: member } = useStore(monitor);
  const { v3 } = member.status;
  return html`<section class="v3" aria-labelledby="v3-title">
    <h1 id="v3-title">The v3 API</h1>
    ${v3?.state === "on" ? html`
      <${History} v3=${v3} name=${member.name} />
      <${Lists} client=${client} v3=${v3} hasV2=${monitor.hasV2} path=${path} />`
    : html`<${Unavailable} state=${v3?.state} />`}
  </section>`;
}

function Unavailable({ state }) {
  if (state === "migrating") {
    return html`<p class="message warning" role="status">v3 is off while this cluster copies the keys of an etcd. It starts after the cut-over.</p>`;
  }
  if (state !== "off") {
    return html`<p class="message warning" role="status">The program of this member was built without the cargo feature <code>v3</code>.</p>`;
  }
  return html`<p class="message warning" role="status">v3 is off. A new cluster turns it on when a majority of its members has started.</p>`;
}

function History({ v3: { revision, oldestRevision, compactedRevision, historyAge }, name }) {
  return html`
    <${Numbers} items=${[
      ["Revision", count(revision)],
      ["Oldest revision", count(oldestRevision)],
      ["History", plural(revision - oldestRevision + 1, "revision") + (historyAge === null ? "" : `, ${duration(historyAge)}`)],
      ["Last compaction", compactedRevision === null ? "none" : `at ${count(compactedRevision)}`],
    ]} />
    <p class="note">Clients of ${name} can read and watch from the oldest revision on.</p>`;
}

function Lists({ client, v3, hasV2, path }) {
  const lists = [
    ...(hasV2 ? [["flat", "Keys only in v3", v3.flatKeys]] : []),
    ["keys", "All keys", v3.keys],
    ["leases", "Leases", v3.leases],
    ["prefixes", "Prefixes and quotas"],
    ["changes", "Changes"],
    ["history", "History of a key"],
  ];
  const [, wanted, ...rest] = path.split("/");
  const [id] = rest;
  const bytes = unescapeBytes(rest.join("/"));
  const [shown] = lists.find(([name]) => name === wanted) ?? lists[0];
  const readable = client.user ? " that this user may read" : "";
  return html`
    <nav class="tabs" aria-label="Lists">${lists.map(([name, label, number]) => html`
      <a href="#/v3/${name}" aria-current=${name === shown ? "page" : undefined}>${label} ${number !== undefined && html`<small>${count(number)}</small>`}</a>`)}</nav>
    ${client.user && client.user !== "root" && html`<p class="note">The numbers are those of the cluster. The lists contain only what ${client.user} may read.</p>`}
    ${shown === "flat" && html`
      <p class="note">These keys have no place in the tree of v2: they are no clean path, name a directory, or are below another key.</p>
      <${Keys} client=${client} filter="flat=true" empty="There are no such keys${readable}." />`}
    ${shown === "keys" && html`<${Keys} client=${client} filter="flat=false" empty="There are no keys${readable}." />`}
    ${shown === "prefixes" && html`<${Prefixes} client=${client} prefix=${bytes} />`}
    ${shown === "changes" && html`<${PrefixChanges} client=${client} prefix=${bytes} />`}
    ${shown === "history" && html`<${KeyHistory} client=${client} name=${bytes} />`}
    ${shown === "leases" && (id ? html`<${Lease} key=${id} client=${client} id=${id} />` : html`<${Leases} client=${client} />`)}`;
}
