// The largest prefixes one level below a prefix, and the quotas at any depth below it.

import { bytes, count } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { escapeBytes, percentEncode } from "./bytes.js";
import { Chooser, Notice, keyText, linkTo, usePages } from "./parts.js";

/** From this share on, a quota is nearly reached. */
const NEARLY = 0.9;

export function Prefixes({ client, prefix }) {
  const pages = usePages(client, `/debug/v3/prefixes?prefix=${percentEncode(prefix)}`);
  const { items = [], quotas = [], count: total, complete = true } = pages.json ?? {};
  const readable = client.user ? " that this user may read completely" : "";
  return html`
    <${Chooser} list="prefixes" label="Prefix" placeholder="Go to a prefix, such as /team-a/" value=${prefix} />
    ${prefix && html`<${Levels} prefix=${prefix} />`}
    <h2>Largest prefixes</h2>
    <${Notice} pages=${pages} empty="There are no prefixes below this level${readable}." />
    ${!complete && html`<p class="message warning" role="status">This level has too many keys and prefixes. Only the first ones
      in byte order are compared, so larger ones may be missing.</p>`}
    ${items.length > 0 && html`<${Table} caption="Largest prefixes" items=${items} />`}
    ${total > items.length && html`<p class="note">These are the ${count(items.length)} largest of ${count(total)} prefixes.</p>`}
    ${quotas.length > 0 && html`<h2>Quotas, the fullest first</h2>
      <${Table} caption="Quotas" items=${quotas.toSorted((a, b) => share(b) - share(a))} />`}
    ${pages.json && quotas.length === 0 && html`<p class="note">There are no quotas at or below this level${client.user && " that this user may see"}.
      ${" "}<code>quorate limit</code> sets them.</p>`}`;
}

function Levels({ prefix }) {
  const parts = prefix.match(/[^/]*\/|[^/]+/g);
  return html`<nav class="levels" aria-label="Levels">
    <a href=${linkTo("prefixes", "")}>All</a>
    ${parts.map((part, at) => html`<a class="bytes" href=${linkTo("prefixes", parts.slice(0, at + 1).join(""))}
      aria-current=${at === parts.length - 1 ? "location" : undefined}>${escapeBytes(part)}</a>`)}
  </nav>`;
}

function Table({ caption, items }) {
  return html`<div class="table"><table class="prefixes cards">
    <caption>${caption}</caption>
    <thead><tr>${["Prefix", "Size", "Keys", "Quota"].map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
    <tbody>${items.map((item) => html`<tr>
      <th scope="row" class="bytes"><${Name} item=${item} /></th>
      <td data-label="Size"><${Use} used=${item.bytes} limit=${item.quota?.bytes} format=${bytes} /></td>
      <td data-label="Keys"><${KeyCount} item=${item} /></td>
      <td data-label="Quota">${item.quota ? html`<${State} used=${share(item)} />` : "–"}</td>
    </tr>`)}</tbody>
  </table></div>`;
}

/** A prefix that the member has cut cannot be opened. */
function Name({ item: { prefix, prefixSize } }) {
  const [whole, text] = [atob(prefix), keyText({ key: prefix, keySize: prefixSize })];
  return whole.length < prefixSize ? text : html`<a href=${linkTo("prefixes", whole)}>${text}</a>`;
}

/** A limit of 0 means none. */
function Use({ used, limit, format }) {
  return html`${format(used)}${limit > 0 && html`<span class="note"> of ${format(limit)}</span>`}`;
}

/** A quota also counts hidden keys, and the directories that v2 has created. */
function KeyCount({ item: { keys, quotaKeys, quota } }) {
  if (!quota?.keys || keys === quotaKeys) return html`<${Use} used=${keys} limit=${quota?.keys} format=${count} />`;
  return html`${count(keys)}<div class="note">${count(quotaKeys)} of ${count(quota.keys)} with directories and hidden keys</div>`;
}

function State({ used }) {
  const level = used >= 1 ? "bad" : used >= NEARLY ? "warning" : "good";
  return html`<span class="state ${level}">${count(Math.floor(used * 100 + 1e-9))} % used</span>`;
}

/** The used share of the limit that is nearer. */
function share({ bytes, quotaKeys, quota }) {
  return Math.max(quota.bytes && bytes / quota.bytes, quota.keys && quotaKeys / quota.keys);
}
