// Keys as v3 sees them: a list in byte order, and the selected key.

import { bytes, count } from "../lib/format.js";
import { html, useLayoutEffect, useRef, useState } from "../lib/ui.js";
import { Value, kindOf } from "../keys/value.js";
import { percentEncode, toArray, unescapeBytes } from "./bytes.js";
import { positionOf } from "./pages.js";
import { LeaseLink, Notice, Numbers, Pager, keyText, linkTo, usePages, valueText } from "./parts.js";

/** `filter` contains parameters of `/debug/v3/keys`. `empty` is the text for a list without keys. */
export function Keys({ client, filter, empty }) {
  const [prefix, setPrefix] = useState("");
  const [selected, setSelected] = useState(null);
  const path = `/debug/v3/keys?${filter}&prefix=${percentEncode(unescapeBytes(prefix))}`;
  const pages = usePages(client, path);
  const search = (event) => {
    setPrefix(event.target.value);
    setSelected(null);
  };
  return html`
    <div class="toolbar">
      <input type="search" class="bytes" placeholder=${String.raw`Prefix, such as app/ or \xff`} aria-label="Prefix"
        maxlength="4096" autocomplete="off" spellcheck=${false} onInput=${search} />
      <${Pager} pages=${pages} />
    </div>
    <div class="v3-panes">
      <div>
        <${Notice} pages=${pages} empty=${prefix ? "No key in this list begins with this prefix." : empty} />
        ${pages.items?.length > 0 && html`<${List} items=${pages.items} selected=${selected} onSelect=${setSelected} />`}
      </div>
      ${selected && html`<${Detail} key=${positionOf(selected)} client=${client} path=${path} listed=${selected}
        onClose=${() => setSelected(null)} />`}
    </div>`;
}

function List({ items, selected, onSelect }) {
  return html`<div class="table"><table class="v3-keys cards">
    <caption>Keys</caption>
    <thead><tr>
      <th scope="col">Key</th><th scope="col">Value</th><th scope="col" class="number">Revision</th><th scope="col">Lease</th>
    </tr></thead>
    <tbody>${items.map((item) => html`<tr key=${positionOf(item)}
        class=${item.key === selected?.key && item.skip === selected.skip ? "selected" : ""}>
      <th scope="row"><button type="button" class="link bytes" onClick=${() => onSelect(item)}>${keyText(item)}</button></th>
      <td class="preview bytes">${preview(item)}</td>
      <td class="number" data-label="Revision">${count(item.modRevision)}</td>
      <td data-label="Lease">${item.lease ? html`<${LeaseLink} id=${item.lease} />` : "–"}</td>
    </tr>`)}</tbody>
  </table></div>`;
}

function preview(item) {
  const text = valueText(item);
  return kindOf(text) === "binary" ? `binary, ${bytes(item.valueSize)}` : text.replace(/\s+/g, " ");
}

function Detail({ client, path, listed, onClose }) {
  const pages = usePages(client, `${path}&detail=true&${positionOf(listed)}`);
  // If the key was deleted, the response contains the next one.
  const item = pages.items?.find(({ key, keySize }) => keySize === listed.keySize && atob(key).startsWith(atob(listed.key)));
  const article = useRef();
  useLayoutEffect(() => article.current.focus(), []);
  return html`<article class="detail" aria-labelledby="detail-title" tabindex="-1" ref=${article}>
    <header>
      <h2 id="detail-title" class="bytes" tabindex="0">${keyText(item ?? listed)}</h2>
      <button type="button" class="quiet" onClick=${onClose} aria-label="Close">✕</button>
    </header>
    ${!pages.items && html`<${Notice} pages=${pages} />`}
    ${pages.items && !item && html`<p class="message warning" role="status">This key is no longer in the list.</p>`}
    ${item && html`<${Contents} item=${item} />`}
  </article>`;
}

function Contents({ item }) {
  const [key, value] = [atob(item.key), atob(item.value)];
  return html`
    <${Numbers} items=${[
      ["Modified at revision", count(item.modRevision)],
      ["Created at revision", count(item.createRevision)],
      ["Version", count(item.version)],
      ["Key", bytes(item.keySize)],
      ["Value", bytes(item.valueSize)],
      ["Seen by", item.flat ? "only v3" : "v2 and v3"],
      ...(item.lease ? [["Lease", html`<${LeaseLink} id=${item.lease} />`]] : []),
    ]} />
    <${Value} node=${{ value: valueText(item), bytes: toArray(value), size: item.valueSize }} />
    ${key.length === item.keySize && html`<p><a href=${linkTo("history", key)}>History of this key</a></p>`}`;
}
