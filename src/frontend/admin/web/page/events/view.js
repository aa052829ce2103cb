// The events of the cluster, the newest first.

import { count, printable, timeOfDay } from "../lib/format.js";
import { html, useEffect, useState, useStore } from "../lib/ui.js";
import { Commands } from "../help/commands.js";
import { Scope } from "../login.js";
import { SHOWN } from "./stream.js";

const ACTIONS = ["set", "create", "update", "compareAndSwap", "delete", "compareAndDelete", "expire"];

export function EventsView({ events, client, filter, navigate }) {
  const { recent, error } = useStore(events);
  const [action, setAction] = useState("");
  /** The events at the time of the pause. */
  const [paused, setPaused] = useState(null);
  useEffect(() => events.listen({ onEvents() {}, onGap() {} }), [events]);

  const matches = (event) => event.key.includes(filter) && (action === "" || event.action === action);
  events.matches = matches;
  const shown = (paused ?? recent).filter(matches).slice(0, SHOWN);
  const waiting = paused ? recent.filter((event) => event.index > (paused[0]?.index ?? 0) && matches(event)).length : 0;
  const isFiltered = filter !== "" || action !== "";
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
    ${shown.length > 0 && html`<div class="table"><table class="events">
      <caption>Events, the newest first</caption>
      <thead><tr><th scope="col">Time</th><th scope="col" class="number">Index</th><th scope="col">Action</th>
        <th scope="col">Key</th><th scope="col">Value</th></tr></thead>
      <tbody>${shown.map((event) => html`<tr key=${event.index}>
        <td>${event.time ? timeOfDay(event.time) : "earlier"}</td>
        <td class="number">${event.index}</td>
        <td><span class="action ${event.action}">${event.action}</span></td>
        <td class="key"><a href=${`#/keys${encodeURI(event.key)}`}>${printable(event.key)}</a></td>
        <td class="preview">${event.value}</td>
      </tr>`)}</tbody>
    </table></div>`}
    ${shown.length === 0 && !error && html`<p class="note">${isFiltered ? "No event matches the filter." : "No events yet."}
      ${" "}Events appear here when a key changes or expires.</p>`}
    <${Commands} client=${client} items=${[
      { what: "Follow all events", curl: ["/v2/keys/?wait=true&recursive=true&stream=true", "-N"], etcdctl: "watch --recursive --forever /" },
    ]} />
  </section>`;
}
