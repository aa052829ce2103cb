// The changes of one key, with the differences between its values.

import { bytes, count, duration, plural } from "../lib/format.js";
import { html, useMemo } from "../lib/ui.js";
import { Commands, quote } from "../help/commands.js";
import { kindOf } from "../keys/value.js";
import { decode, encode, percentEncode } from "./bytes.js";
import { difference } from "./diff.js";
import { Chooser, Notice, Pager, linkTo, usePages, valueText } from "./parts.js";

const SIGNS = { same: "  ", removed: "- ", added: "+ " };

/** `name` has the bytes of the key. */
export function KeyHistory({ client, name }) {
  return html`
    <${Chooser} list="history" label="Key" placeholder="A key, also a deleted one" value=${name} />
    ${name ? html`<${Changes} key=${name} client=${client} name=${name} />`
    : html`<p class="note">Type the whole name of a key, such as <code>/app/config</code>, to see how it has changed.</p>`}`;
}

function Changes({ client, name }) {
  const pages = usePages(client, `/debug/v3/history?key=${percentEncode(name)}`);
  const empty = `The history has no change of this key${client.user ? ", or this user may not read it" : ""}.`;
  return html`
    <${Notice} pages=${pages} empty=${empty} />
    ${pages.items?.length === 0 && html`<p><a href=${linkTo("changes", name)}>Show the changes of all keys that begin with this name</a></p>`}
    ${pages.items?.length > 0 && !isArgument(name) && html`<p class="note">A command cannot name this key. To undo a change, pass a
      shorter prefix to <code>quorate undo</code>.</p>`}
    ${pages.items?.map((change) => html`<${Change} key=${change.revision} client=${client} name=${name} change=${change} />`)}
    <${Pager} pages=${pages} labels=${["Newer", "Older"]} />
    ${pages.json && html`<p class="note">The history reaches back to revision ${count(pages.json.earliestRevision)}.
      For an earlier state, <code>quorate undo --from</code> needs a backup or an archive.</p>`}`;
}

function Change({ client, name, change }) {
  const { revision, age, isExpiry, before, after } = change;
  const action = before && after ? "Changed" : after ? "Created" : isExpiry ? "Expired" : "Deleted";
  const sizes = [before, after].filter(Boolean).map(({ valueSize }) => bytes(valueSize)).join(" → ");
  // A revision never changes, but each response has new objects.
  const content = useMemo(() => html`<${Difference} before=${before} after=${after} />`, [revision]);
  return html`<article class="change">
    <h2>${action} at revision ${count(revision)} <small>${duration(age)} ago, ${sizes}</small></h2>
    ${content}
    ${isArgument(name) && html`<${Undo} client=${client} name=${name} to=${revision - 1} />`}
  </article>`;
}

function Undo({ client, name, to }) {
  const text = decode(name);
  const login = client.login ? ` Set ETCDCTL_USERNAME to ${client.login.name}:PASSWORD first.` : "";
  const what = `Go back to revision ${count(to)}. This includes all other keys that begin with this name. The command lists them, and asks.${login}`;
  const shell = `quorate undo --endpoints ${quote(client.urls.join(","))} --to ${to} ${text.startsWith("-") ? "-- " : ""}${quote(text)}`;
  return html`<${Commands} client=${client} title="Undo this and later changes" items=${[{ what, shell }]} />`;
}

/** The arguments of `quorate` must be UTF-8, and end at a NUL byte. */
export function isArgument(name) {
  return encode(decode(name)) === name && !name.includes("\0");
}

/** A missing or binary value has no lines. */
function read(version) {
  if (!version) return { text: "" };
  const text = valueText(version);
  const isBinary = kindOf(text) === "binary";
  const size = atob(version.value).length;
  return { text: isBinary ? "" : text, isBinary, isCut: size < version.valueSize, size };
}

function Difference({ before, after }) {
  const [old, now] = [read(before), read(after)];
  const rows = difference(old, now);
  const cut = [old, now].find(({ isCut }) => isCut);
  const isSame = before?.value === after?.value;
  const notes = [
    old.isBinary && now.isBinary && "Both values are binary.",
    old.isBinary && !now.isBinary && "The old value is binary.",
    now.isBinary && !old.isBinary && "The new value is binary.",
    before?.valueSize === 0 && !isSame && "The old value is empty.",
    after?.valueSize === 0 && !isSame && "The new value is empty.",
    isSame && (cut ? `The first ${bytes(cut.size)} are the same. The rest is not compared.` : "The value is the same."),
    cut && !isSame && rows.length > 0 && `Values are cut after ${bytes(cut.size)}.`,
  ].filter(Boolean);
  return html`
    ${notes.length > 0 && html`<p class="note">${notes.join(" ")}</p>`}
    ${rows.length > 0 && html`<pre class="value diff" tabindex="0">${rows.map(({ kind, line, count }) => html`
      <span class=${kind}>${kind === "skipped" ? `⋯ ${plural(count, "equal line")}` : SIGNS[kind] + line}</span>`)}</pre>`}`;
}
