// The events of the cluster, the newest first.

import { count, printable, timeOfDay } from "../lib/format.js";
import { html, useEffect, useMemo, useState, useStore } from "../lib/ui.js";
import { Commands } from "../help/commands.js";
import { Scope } from "../login.js";
import { encode, percentEncode } from "../v3/bytes.js";
import { ChangeTable } from "../v3/changes.js";
import { Pages } from "../v3/pages.js";
import { Notice, linkTo } from "../v3/parts.js";
import { SHOWN } from "./stream.js";

const ACTIONS = ["set", "create", "update", "compareAndSwap", "delete", "compareAndDelete", "expire"];
/** A list of changes may pass the whole history. So it waits for this long after a typed letter, in milliseconds. */
const TYPING_PAUSE = 400;

export function EventsView({ events, client, filter, navigate }) {
  const { recent, error, gapAt } = useStore(events);
  const [action, setAction] = useState("");
  /** The events at the time of the pause. */
  const [paused, setPaused] = useState(null);
  useEffect(() => events.listen({ onEvents() {}, onGap() {} }), [events]);

  const matches = (event) => event.key.includes(filter) && (action === "" || event.action === action);
  events.matches = matches;
  const shown = (paused ?? recent).filter(matches).slice(0, SHOWN);
  const waiting = paused ? recent.filter((event) => event.index > (paused[0]?.index ?? 0) && matches(event)).length : 0;
  const isFiltered = filter !== "" || action !== "";
  const hasV3 = events.monitor.serving.status.v3?.state === "on";
  // A permission such as `/app-` has keys outside of the watched directory.
  const isBeyondWatch = /^[^/]|\/_/.test(filter) || (client.isRestricted && recent.length === 0);
  return html`<section aria-labelledby="events-title">
    <div class="toolbar">
      <h1 id="events-title">Events</h1>
      <input type="search" value=${filter} placeholder="Filter by key" aria-label="Filter by key"
        spellcheck=${false} onInput=${(event) => navigate(event.target.value)} />
      <select aria-label="Filter by action" value=${action} onChange=${(event) => setAction(event.target.value)}>
        <option value="">All actions</option>
        ${ACTIONS.map((name) => html`<option value=${name}>${name}</option>`)}
      </select>
      <button type="button" aria-pressed=${paused !== null} onClick=${() => setPaused(paused ? null : recent)}>
        ${paused ? `Continue (${count(waiting)} new)` : "Pause"}</button>
    </div>
    <${Scope} client=${client} error=${error} />
    ${gapAt && html`<p class="message warning">The page has missed events before ${timeOfDay(gapAt)}, and has begun again.</p>`}
    ${client.mayReadDirectory && html`<${Coverage} events=${events} shown=${shown} filter=${filter} hasV3=${hasV3} />`}
    ${shown.length > 0 && html`<div class="table"><table class="events cards">
      <caption>Events, the newest first</caption>
      <thead><tr><th scope="col">Time</th><th scope="col" class="number">Index</th><th scope="col">Action</th>
        <th scope="col">Key</th><th scope="col">Value</th></tr></thead>
      <tbody>${shown.map((event) => html`<tr key=${event.index}>
        <td>${event.time ? timeOfDay(event.time) : "earlier"}</td>
        <td class="number" data-label="Index">${event.index}</td>
        <td><span class="action ${event.action}">${event.action}</span></td>
        <td class="key"><a href=${`#/keys${encodeURI(event.key)}`}>${printable(event.key)}</a></td>
        <td class="preview">${event.value}</td>
      </tr>`)}</tbody>
    </table></div>`}
    ${shown.length === 0 && !error && client.mayReadDirectory && html`<p class="note">${isFiltered ? "None of these events matches the filter." : "No events yet."}
      ${" "}Events appear here when a key changes or expires.</p>`}
    ${hasV3 && isBeyondWatch && html`<${Changes} client=${client} prefix=${filter} isPaused=${paused !== null} />`}
    <${Commands} client=${client} items=${[
      { what: "Follow all events", curl: ["/v2/keys/?wait=true&recursive=true&stream=true", "-N"], etcdctl: "watch --recursive --forever /" },
    ]} />
  </section>`;
}

/** Says which events the watch of v2 has. */
function Coverage({ events: { firstIndex, client }, shown, filter, hasV3 }) {
  const range = shown.length === SHOWN ? `the newest ${SHOWN} events` : `the events${firstIndex > 1 ? ` since index ${count(firstIndex)}` : ""}`;
  return html`<p class="note">These are ${range} below <code>${client.directory}/</code>. They lack hidden keys, such as
    ${" "}<code>/app/_cfg</code>, and keys that only v3 sees, such as <code>config/db</code>.
    ${hasV3 && html` For those, type how the key begins, or see <a href=${linkTo("changes", encode(filter))}>the changes of v3</a>.`}</p>`;
}

/** The newest changes of keys that the watch may lack. */
function Changes({ client, prefix, isPaused }) {
  const pages = useStore(useMemo(() => new Pages(client, `/debug/v3/changes?prefix=${percentEncode(encode(prefix))}`), [prefix]));
  useEffect(() => {
    let stop;
    const timer = !isPaused && setTimeout(() => { stop = pages.follow(); }, TYPING_PAUSE);
    return () => {
      clearTimeout(timer);
      stop?.();
    };
  }, [pages, isPaused]);
  const keys = prefix ? html`the keys that begin with <code>${printable(prefix)}</code>` : `the keys that ${client.user} may read`;
  return html`<h2>All changes of ${keys}</h2>
    <${Notice} pages=${pages} empty="The history has none." />
    ${pages.items?.length > 0 && html`<${ChangeTable} changes=${pages.items} />`}
    ${pages.next && html`<p><a href=${linkTo("changes", encode(prefix))}>Older changes</a></p>`}`;
}
