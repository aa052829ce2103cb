// The leases, and one lease with its keys.

import { count, duration } from "../lib/format.js";
import { html, useNow } from "../lib/ui.js";
import { Keys } from "./keys.js";
import { LeaseLink, Notice, Numbers, Pager, keyText, usePages } from "./parts.js";

export function Leases({ client }) {
  const pages = usePages(client, "/debug/v3/leases?");
  return html`
    <${Pager} pages=${pages} />
    <${Notice} pages=${pages} empty=${client.user ? "There are no leases that this user may see." : "There are no leases."} />
    ${pages.items?.length > 0 && html`<div class="table"><table class="leases cards">
      <caption>Leases</caption>
      <thead><tr>${["Lease", "TTL", "Expires in", "Keys"].map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
      <tbody>${pages.items.map((lease) => html`<tr key=${lease.id}>
        <th scope="row"><${LeaseLink} id=${lease.id} /></th>
        <td data-label="TTL">${duration(lease.grantedTtl)}</td>
        <td data-label="Expires in"><${Remaining} lease=${lease} readAt=${pages.readAt} /></td>
        <td><${FirstKeys} lease=${lease} /></td>
      </tr>`)}</tbody>
    </table></div>`}`;
}

function FirstKeys({ lease: { id, firstKeys, keyCount } }) {
  if (keyCount === 0) return html`<span class="note">no keys</span>`;
  const more = keyCount - firstKeys.length;
  return html`${firstKeys.map((key) => html`<div class="bytes">${keyText(key)}</div>`)}
    ${more > 0 && html`<a href="#/v3/leases/${id}">and ${count(more)} more</a>`}`;
}

function Remaining({ lease, readAt }) {
  const seconds = Math.ceil(lease.ttl - Math.max(0, useNow() - readAt) / 1000);
  return html`<span class="ttl ${seconds <= lease.grantedTtl / 4 ? "ending" : ""}">${duration(seconds)}</span>`;
}

export function Lease({ client, id }) {
  const filter = `lease=${encodeURIComponent(id)}`;
  const pages = usePages(client, `/debug/v3/leases?${filter}`);
  const [lease] = pages.items ?? [];
  const missing = `This lease has ended or never existed${client.user ? ", or it has keys that this user may not read" : ""}.`;
  return html`
    <h2>Lease <span class="bytes">${id}</span></h2>
    <${Notice} pages=${pages} empty=${missing} />
    ${lease && html`
      <${Numbers} items=${[
        ["TTL", duration(lease.grantedTtl)],
        ["Expires in", html`<${Remaining} lease=${lease} readAt=${pages.readAt} />`],
        ["Keys", count(lease.keyCount)],
      ]} />
      <${Keys} client=${client} filter=${filter} empty="This lease has no keys." />`}`;
}
