// Recognizes what a value is, and shows it. Values are always shown as text, never as HTML.

import { count } from "../lib/format.js";
import { repeat } from "../lib/repeat.js";
import { html, useEffect, useState } from "../lib/ui.js";

/** Number of bytes of a binary value that the page shows. */
const BYTES_SHOWN = 16_384;
/** Time until a failed read of them is repeated, in milliseconds. */
const RETRY_INTERVAL = 1000;

/** Deeper JSON is not indented further, because the spaces would grow with the square of its size. */
const LEVELS_INDENTED = 32;

/** Characters that text does not contain, and the one that the API returns for invalid UTF-8. */
const BINARY = /[\0-\x08\x0b\x0c\x0e-\x1f\x7f\ufffd]/;

/** The kind of a value: `empty`, `binary`, `json`, `url` or `text`. */
export function kindOf(value) {
  if (value === "") return "empty";
  if (BINARY.test(value)) return "binary";
  if (/^\s*[[{"]/.test(value) && parseJson(value) !== undefined) return "json";
  if (/^https?:\/\/[^\s]+$/i.test(value) && URL.canParse(value)) return "url";
  return "text";
}

function parseJson(value) {
  try {
    return JSON.parse(value);
  } catch {
    return undefined;
  }
}

/** Indents JSON, which may be cut. Numbers and strings stay as they are: JavaScript would round large numbers. */
export function indent(json) {
  const isOpening = (token) => token === "{" || token === "[";
  const isClosing = (token) => token === "}" || token === "]";
  let [result, level, last] = ["", 0, ""];
  for (const token of json.match(/"(?:[^"\\]|\\.)*"?|[[\]{},:]|[^\s[\]{},:"]+/g)) {
    if (isClosing(token)) level--;
    const isEmpty = isOpening(last) && isClosing(token);
    if (!isEmpty && (isOpening(last) || last === "," || isClosing(token))) result += `\n${"  ".repeat(Math.min(Math.max(level, 0), LEVELS_INDENTED))}`;
    if (isOpening(token)) level++;
    result += token === ":" ? ": " : token;
    last = token;
  }
  return result;
}

/** Bytes as in `hexdump -C`. */
export function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = [...bytes.slice(at, at + 16)];
    const hex = line.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = line.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex.padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

/** A node of v3 already has its first `bytes`, and the `size` of the whole value. */
export function Value({ client, node }) {
  const { value } = node;
  const kind = kindOf(value);
  const [isRaw, setRaw] = useState(false);
  if (kind === "empty") return html`<p class="note">The value is empty.</p>`;
  if (kind === "url" && !(node.bytes?.length < node.size)) {
    return html`<pre class="value"><a href=${value} target="_blank" rel="noopener noreferrer">${value}</a></pre>`;
  }
  const cut = node.bytes && html`<${Cut} shown=${node.bytes.length} size=${node.size} />`;
  if (kind === "text" || kind === "url") return html`<pre class="value" tabindex="0">${value}</pre>${cut}`;
  const name = kind === "json" ? "JSON" : "Binary";
  return html`<div class="formats" role="group" aria-label="Format">
      <button type="button" aria-pressed=${!isRaw} onClick=${() => setRaw(false)}>${name}</button>
      <button type="button" aria-pressed=${isRaw} onClick=${() => setRaw(true)}>Text</button>
    </div>
    ${kind === "binary" && !isRaw
      ? html`<${Bytes} client=${client} node=${node} />`
      : html`<pre class="value" tabindex="0">${isRaw ? value : indent(value)}</pre>${cut}`}`;
}

/** Reads the bytes of the value, because JSON cannot contain all of them. */
function Bytes({ client, node }) {
  const [read, setRead] = useState({});
  useEffect(() => {
    if (node.bytes) return undefined;
    const stop = new AbortController();
    repeat(async () => {
      const { bytes, failure } = await client.getBytes(node.key).then((bytes) => ({ bytes }), (failure) => ({ failure }));
      if (!stop.signal.aborted) setRead({ bytes, error: failure });
      if (bytes) stop.abort();
      return failure;
    }, stop.signal, RETRY_INTERVAL);
    return () => stop.abort();
  }, [node.modifiedIndex]);
  const bytes = node.bytes ?? read.bytes;
  if (read.error) return html`<p class="message bad" role="alert">${read.error.message}</p>`;
  if (!bytes) return html`<p class="note">Loading…</p>`;
  return html`<pre class="value bytes" tabindex="0">${hexDump(bytes.slice(0, BYTES_SHOWN))}</pre>
    <${Cut} shown=${BYTES_SHOWN} size=${node.size ?? bytes.length} />`;
}

function Cut({ shown, size }) {
  return size > shown && html`<p class="note">These are the first ${count(shown)} of ${count(size)} bytes.</p>`;
}
