// The keys: a tree, a search by path, and the selected key.

import { cleanKey } from "../lib/client.js";
import { plural, printable } from "../lib/format.js";
import { html, useEffect, useRef, useState, useStore } from "../lib/ui.js";
import { Scope } from "../login.js";
import { Keys } from "../v3/keys.js";
import { Detail } from "./detail.js";
import { CreateDialog } from "./editor.js";
import { KeyList } from "./list.js";

export function KeysView({ browser, monitor, path, navigate }) {
  const { selected, error, showsHidden, client } = useStore(browser);
  const flatKeys = monitor.own.status.v3?.flatKeys;
  const [isCreating, setCreating] = useState(false);
  useEffect(() => browser.follow(), [browser]);
  useEffect(() => {
    if (path) browser.select(path);
    else browser.deselect();
  }, [path]);
  const goTo = (key) => (key === path && key ? browser.select(key) : navigate(key));
  // Only v3 lists the keys of a permission such as `/app-`, which the status calls a directory.
  const isEmpty = !client.mayReadDirectory || (client.isRestricted && browser.root.children?.length === 0);
  const hasTree = !isEmpty || Boolean(path) || monitor.serving.status.v3?.state !== "on";
  return html`<section class="${hasTree ? "keys" : "v3"} ${selected ? "has-detail" : ""}" aria-labelledby="keys-title">
    <div class="toolbar">
      <h1 id="keys-title">Keys</h1>
      <${Search} browser=${browser} onSelect=${goTo} />
      ${flatKeys > 0 && html`<a href="#/v3/flat">${plural(flatKeys, "key")} only in v3</a>`}
      <label class="check"><input type="checkbox" checked=${showsHidden}
        onChange=${(event) => browser.setShowsHidden(event.target.checked)} /> Hidden keys</label>
      ${monitor.isEditable && html`<button type="button" onClick=${() => setCreating(true)}>New key</button>`}
    </div>
    <${Scope} client=${client} error=${(hasTree || client.mayReadDirectory) && error} />
    ${!hasTree && html`<p class="note">${client.mayReadDirectory && "This directory has no keys. "}These are all keys that ${client.user} may read.</p>
      <${Keys} client=${client} filter="flat=false" empty="There are none." />`}
    ${hasTree && html`<div class="panes">
      <${KeyList} browser=${browser} selected=${selected?.key} onSelect=${navigate} />
      ${selected && html`<${Detail} key=${selected.key} browser=${browser} monitor=${monitor} selected=${selected} onClose=${() => navigate("")} />`}
    </div>`}
    ${isCreating && html`<${CreateDialog} monitor=${monitor} path=${directoryOf(selected, client.directory)} onClose=${() => setCreating(false)} />`}
  </section>`;
}

/** The directory in which the user probably wants a new key. */
function directoryOf(selected, directory) {
  if (selected?.node?.isDir) return `${selected.key}/`;
  return selected ? selected.key.slice(0, selected.key.lastIndexOf("/") + 1) : `${directory}/`;
}

/** A field for a path. It suggests the keys that begin with the text. */
function Search({ browser, onSelect }) {
  const [found, setFound] = useState([]);
  const request = useRef(new AbortController());
  const onInput = async (event) => {
    request.current.abort();
    request.current = new AbortController();
    const { signal } = request.current;
    const text = `/${event.target.value.trim().replace(/^\/+/, "")}`;
    const keys = await browser.search(text, signal).catch(() => []);
    // The browser shows suggestions without escapes. The tree has the other keys.
    if (!signal.aborted) setFound(keys.filter((key) => printable(key) === key));
  };
  const onSubmit = (event) => {
    event.preventDefault();
    onSelect(cleanKey(new FormData(event.target).get("key").trim()));
  };
  return html`<form class="search" role="search" onSubmit=${onSubmit}>
    <input type="search" name="key" list="found-keys" placeholder="Go to a key, such as /services/web" aria-label="Go to a key"
      autocomplete="off" spellcheck=${false} onInput=${onInput} />
    <datalist id="found-keys">${found.map((key) => html`<option key=${key} value=${key} />`)}</datalist>
  </form>`;
}
