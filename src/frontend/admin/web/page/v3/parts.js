// What the lists share.

import { html, useEffect, useMemo, useStore } from "../lib/ui.js";
import { decode, escapeBytes, unescapeBytes } from "./bytes.js";
import { Pages } from "./pages.js";

/** Reads a list while the component is shown. */
export function usePages(client, path) {
  const pages = useStore(useMemo(() => new Pages(client, path), [client, path]));
  useEffect(() => pages.follow(), [pages]);
  return pages;
}

/** A key of a response as text. The member cuts long keys. */
export function keyText({ key, keySize }) {
  const bytes = atob(key);
  return escapeBytes(bytes) + (bytes.length < keySize ? "…" : "");
}

/** The value as text. If the member has cut it, its last character may be incomplete. */
export function valueText({ value, valueSize }) {
  const start = atob(value);
  return start.length < valueSize ? decode(start).replace(/\ufffd$/, "") : decode(start);
}

/** The URL of the `history` of a key, or of the `prefixes` below a prefix. */
export function linkTo(list, bytes) {
  return `#/v3/${list}/${encodeURIComponent(escapeBytes(bytes)).replaceAll("%2F", "/")}`;
}

/** A field for the key or the prefix of a list. */
export function Chooser({ list, label, placeholder, value }) {
  const submit = (event) => {
    event.preventDefault();
    location.hash = linkTo(list, unescapeBytes(new FormData(event.target).get("text")));
  };
  return html`<form key=${value} class="toolbar chooser" role="search" onSubmit=${submit}>
    <input type="search" name="text" class="bytes" aria-label=${label} placeholder=${placeholder} defaultValue=${escapeBytes(value)}
      autocomplete="off" autocapitalize="none" spellcheck=${false} />
    <button type="submit">Show</button>
  </form>`;
}

/** Says why there is nothing to show. */
export function Notice({ pages, empty }) {
  if (pages.error) return html`<p class="message bad" role="alert">${pages.error.message}</p>`;
  if (!pages.items) return html`<p class="note">Loading…</p>`;
  return pages.items.length === 0 && html`<p class="note">${pages.number > 1 ? "Nothing is left on this page." : empty}</p>`;
}

export function Pager({ pages, labels = ["Previous", "Next"] }) {
  if (pages.number === 1 && !pages.next) return null;
  return html`<div class="pager" role="group" aria-label="Pages">
    <button type="button" disabled=${pages.number === 1} onClick=${() => pages.back()}>${labels[0]}</button>
    <span role="status">Page ${pages.number}</span>
    <button type="button" disabled=${!pages.next} onClick=${() => pages.forward()}>${labels[1]}</button>
  </div>`;
}

export function LeaseLink({ id }) {
  return html`<a class="bytes" href="#/v3/leases/${id}">${id}</a>`;
}

/** `items` are pairs of a name and a value. */
export function Numbers({ items }) {
  return html`<dl class="numbers">${items.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}
