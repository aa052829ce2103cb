// One key: its value, its indexes, and what can be done with it.

import { count, printable } from "../lib/format.js";
import { KEY_NOT_FOUND, keyPath } from "../lib/client.js";
import { html, useState } from "../lib/ui.js";
import { Commands, quote } from "../help/commands.js";
import { encode } from "../v3/bytes.js";
import { linkTo } from "../v3/parts.js";
import { CreateDialog, DeleteDialog, EditDialog } from "./editor.js";
import { TimeToLive } from "./list.js";
import { Value, kindOf } from "./value.js";

export function Detail({ browser, monitor, selected, onClose }) {
  const { key, node, error } = selected;
  const [dialog, setDialog] = useState(null);
  const close = () => {
    setDialog(null);
    browser.refresh();
  };
  const { isEditable } = monitor;
  const hasHistory = monitor.own.status.v3?.state === "on";
  const isDir = node?.isDir;
  return html`<article class="detail" aria-labelledby="detail-title">
    <header>
      <h2 id="detail-title">${printable(key)}</h2>
      <button type="button" class="quiet" onClick=${onClose} aria-label="Close">✕</button>
    </header>
    ${error && html`<p class="message warning" role="status">${error.message}</p>`}
    ${node && html`<${Fields} node=${node} />`}
    ${node && !isDir && html`<${Value} client=${browser.client} node=${node} />`}
    ${hasHistory && !isDir && html`<p><a href=${linkTo("history", encode(key))}>History of this key</a></p>`}
    ${isEditable && html`<div class="actions">
      ${node && !isDir && html`<button type="button" disabled=${kindOf(node.value) === "binary"}
        title=${kindOf(node.value) === "binary" ? "Binary values cannot be edited as text" : ""}
        onClick=${() => setDialog("edit")}>Edit</button>`}
      ${!node && error?.code === KEY_NOT_FOUND && html`<button type="button" onClick=${() => setDialog("create")}>Create it</button>`}
      ${node && html`<button type="button" class="danger" onClick=${() => setDialog("delete")}>Delete</button>`}
    </div>`}
    ${dialog === "edit" && html`<${EditDialog} monitor=${monitor} name=${key} node=${node} onClose=${close} />`}
    ${dialog === "create" && html`<${CreateDialog} monitor=${monitor} path=${key} onClose=${close} />`}
    ${dialog === "delete" && html`<${DeleteDialog} monitor=${monitor} node=${node} onClose=${close} />`}
    <${Commands} items=${commandsFor(key, isDir, isEditable)} client=${browser.client} />
  </article>`;
}

function Fields({ node }) {
  return html`<dl class="numbers">
    <div><dt>Modified at index</dt><dd>${count(node.modifiedIndex)}</dd></div>
    <div><dt>Created at index</dt><dd>${count(node.createdIndex)}</dd></div>
    ${node.expiresAt !== null && html`<div><dt>Expires in</dt><dd><${TimeToLive} expiresAt=${node.expiresAt} /></dd></div>`}
  </dl>`;
}

function commandsFor(key, isDir, isEditable) {
  const [path, name] = [keyPath(key), quote(key)];
  const read = isDir
    ? { what: "List this directory", curl: [path], etcdctl: `ls ${name}` }
    : { what: "Read this key", curl: [path], etcdctl: `get ${name}` };
  const watch = {
    what: "Wait for the next change",
    curl: [`${path}?wait=true${isDir ? "&recursive=true" : ""}`],
    etcdctl: `watch ${isDir ? "--recursive " : ""}${name}`,
  };
  const set = { what: "Set it", curl: [path, "-XPUT", "-d", "value=VALUE"], etcdctl: `set ${name} VALUE` };
  const items = [read, watch, ...(isEditable && !isDir ? [set] : [])];
  // An argument ends at a NUL byte, so etcdctl would get another key.
  return key.includes("\0") ? items.map(({ what, curl }) => ({ what, curl })) : items;
}
