// @ts-check
// Who has changed the keys of a prefix, and when.

import { count } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Commands, quote } from "../help/commands.js";
import { decode, percentEncode } from "./bytes.js";
import { isArgument } from "./history.js";
import { Chooser, Notice, Pager, usePages } from "./parts.js";

/**
 * @typedef {{user: string, login: {name: string}?, urls: string[]}} Client
 * @typedef {{revision: number, timeMs: number?, user: string?, kind: string, keys: number, firstKey: string}} Change
 */

/** @param {{client: Client, prefix: string}} properties `prefix` has bytes. */
export function PrefixChanges({ client, prefix }) {
  const pages = usePages(client, `/debug/v3/changes?prefix=${percentEncode(prefix)}`);
  const empty = `The history has no change of such keys${client.user ? " that this user may read" : ""}.`;
  return html`
    <${Chooser} list="changes" label="Prefix" placeholder="A prefix, also a deleted one" value=${prefix} />
    <${Notice} pages=${pages} empty=${empty} />
    ${pages.items?.length > 0 && html`<${ChangeTable} changes=${pages.items} />`}
    <${Pager} pages=${pages} labels=${["Newer", "Older"]} />
    ${pages.items?.length > 0 && isArgument(prefix) && html`<${Undo} client=${client} prefix=${decode(prefix)} />`}
    ${pages.json && html`<p class="note">The history reaches back to revision ${count(pages.json.earliestRevision)}.
      For earlier changes, <code>quorate changes --from</code> needs an archive.</p>`}`;
}

/** @param {{changes: Change[]}} properties */
export function ChangeTable({ changes }) {
  return html`<div class="table"><table class="changes cards">
    <thead><tr>${["Revision", "Time", "User", "Kind", "Keys", "First key"].map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
    <tbody>${changes.map((change) => html`<tr key=${change.revision}>
      <th scope="row">${change.revision}</th>
      <td data-label="Time">${change.timeMs ? new Date(change.timeMs).toISOString() : "–"}</td>
      <td data-label="User">${change.user ?? "–"}</td>
      <td data-label="Kind">${change.kind}</td>
      <td data-label="Keys">${count(change.keys)}</td>
      <td data-label="First key" class="bytes">${change.firstKey}</td>
    </tr>`)}</tbody>
  </table></div>`;
}

/** @param {{client: Client, prefix: string}} properties */
function Undo({ client, prefix }) {
  const keys = prefix ? `${prefix.startsWith("-") ? "-- " : ""}${quote(prefix)}` : "--all";
  const user = client.login ? ` --user ${quote(client.login.name)}` : "";
  const shell = `quorate undo --endpoints ${quote(client.urls.join(","))}${user} --revision REVISION ${keys}`;
  const what = "Put a revision of this list in place of REVISION. The command lists the keys, and asks.";
  return html`<${Commands} client=${client} title="Undo one change" items=${[{ what, shell }]} />`;
}
