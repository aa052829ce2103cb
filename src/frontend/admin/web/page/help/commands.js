// The commands that do the same in a terminal as the page does.

import { printable } from "../lib/format.js";
import { html, useState } from "../lib/ui.js";

/** Quotes an argument for a POSIX shell, if necessary. */
export function quote(argument) {
  // A terminal obeys a pasted control character even between quotes.
  if (printable(argument) !== argument) return `$'${argument.replace(/[^\w@%+=:,./ -]/gu, octalBytes)}'`;
  return /^[\w@%+=:,./-]+$/.test(argument) ? argument : `'${argument.replaceAll("'", "'\\''")}'`;
}

function octalBytes(character) {
  return Array.from(new TextEncoder().encode(character), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
}

/**
 * A list of commands that can be opened. Each item has `what` it does, and `curl` (a path, then
 * options), `etcdctl` (the arguments) or `shell` (a complete command).
 */
export function Commands({ items, client, title = "Do this in a terminal" }) {
  return html`<details class="commands">
    <summary>${title}</summary>
    <${CommandList} items=${items} client=${client} />
  </details>`;
}

export function CommandList({ items, client }) {
  const usesEtcdctl = items.some((item) => item.etcdctl);
  return html`<dl>
    ${usesEtcdctl && html`<dt>First tell <code>quorate</code> where the members are</dt><${Command} text=${environment(client)} />`}
    ${items.map((item) => html`<dt>${item.what}</dt>
      ${item.curl && html`<${Command} text=${curl(client, item.curl)} />`}
      ${item.etcdctl && html`<${Command} text=${`quorate v2 ${item.etcdctl}`} />`}
      ${item.shell && html`<${Command} text=${item.shell} />`}`)}
  </dl>`;
}

function environment({ urls, login }) {
  const variables = [`ETCDCTL_ENDPOINTS=${quote(urls.join(","))}`];
  if (login) variables.push(`ETCDCTL_USERNAME=${quote(login.name)}`);
  return `export ${variables.join(" ")}`;
}

function curl({ urls, login }, [path, ...options]) {
  const user = login ? ["-u", login.name] : [];
  return ["curl", ...user, ...options, urls[0] + path].map(quote).join(" ");
}

function Command({ text }) {
  const [isCopied, setCopied] = useState(false);
  const copy = async () => {
    await copyText(text);
    setCopied(true);
    setTimeout(() => setCopied(false), 1500);
  };
  return html`<dd><code>${text}</code>
    <button type="button" class="quiet" onClick=${copy} aria-label="Copy: ${text}">${isCopied ? "Copied" : "Copy"}</button>
  </dd>`;
}

/** Browsers offer `navigator.clipboard` only to pages that were loaded with TLS or from localhost. */
async function copyText(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const area = Object.assign(document.createElement("textarea"), { value: text });
  document.body.append(area);
  area.select();
  document.execCommand("copy");
  area.remove();
}
