// The announced services: how regularly each refreshes its key, and which one has stopped.

import { duration, plural, printable, timeOfDay } from "../lib/format.js";
import { html, useEffect, useNow, useStore } from "../lib/ui.js";
import { Commands } from "../help/commands.js";
import { Scope } from "../login.js";
import { LIMIT, MEMORY } from "./refreshes.js";

const LEVELS = { running: "good", late: "warning", stopped: "bad" };
const COLUMNS = ["Service", "Value", "State", "Refreshes", "Every", "Expires in"];

export function ServicesView({ services }) {
  const { list, error, client } = useStore(services);
  const now = useNow();
  useEffect(() => services.follow(), [services]);
  const number = (state) => list.filter((service) => service.state(now) === state).length;
  const [late, stopped] = [number("late"), number("stopped")];
  const summary = [
    `${plural(list.length - stopped, "service")} registered`,
    late > 0 && `${late} late`,
    stopped > 0 && `${stopped} stopped`,
  ].filter(Boolean).join(", ");
  return html`<section aria-labelledby="services-title">
    <div class="toolbar"><h1 id="services-title">Services</h1><span role="status">${summary}</span></div>
    <p class="note">A running service refreshes its key before the key expires. The marks show the refreshes of the last two
      minutes, since this page was opened.${list.length >= LIMIT && ` These are the ${LIMIT} keys that expire next.`}</p>
    <${Scope} client=${client} error=${error} />
    ${list.length > 0 && html`<div class="table"><table class="services cards">
      <caption>Services</caption>
      <thead><tr>${COLUMNS.map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
      <tbody>${list.map((service) => html`<${Row} key=${service.key} service=${service} now=${now} />`)}</tbody>
    </table></div>`}
    ${list.length === 0 && !error && html`<p class="note">No key has a TTL.</p>`}
    <${Commands} client=${client} items=${[
      { what: "Register a service for 60 seconds", curl: ["/v2/keys/services/web", "-XPUT", "-d", "value=10.0.0.7:80", "-d", "ttl=60"], etcdctl: "set /services/web 10.0.0.7:80 --ttl 60" },
      { what: "List the keys that expire next", curl: ["/v2/keys/?expiring=true&limit=20"] },
    ]} />
  </section>`;
}

function Row({ service, now }) {
  const state = service.state(now);
  const ending = service.hasExpired ? "expired" : "removed";
  return html`<tr data-service=${service.key}>
    <th scope="row"><a href=${`#/keys${encodeURI(service.key)}`}>${printable(service.key)}</a></th>
    <td class="preview">${service.value.slice(0, 100)}</td>
    <td><span class="state ${LEVELS[state]}">${state === "stopped" ? `${ending} at ${timeOfDay(new Date(service.endedAt))}` : state}</span></td>
    <td><${Timeline} service=${service} now=${now} /></td>
    <td data-label="Every">${regularity(service)}</td>
    <td data-label="Expires in">${state === "stopped" ? "–" : html`<${Remaining} service=${service} now=${now} />`}</td>
  </tr>`;
}

/** "5 s", or "2 to 12 s" for a service that refreshes its key irregularly. */
function regularity({ intervals }) {
  if (intervals.length === 0) return "–";
  const seconds = intervals.map((interval) => Math.round(interval / 1000));
  const [shortest, usual, longest] = [seconds[0], seconds[seconds.length >> 1], seconds.at(-1)];
  // The page reads the keys once per second, so a second more or less means nothing.
  return longest - shortest > Math.max(2, usual / 2) ? `${shortest} to ${duration(longest)}` : duration(usual);
}

/** The time that is left, also as a bar. */
function Remaining({ service, now }) {
  const seconds = Math.max(0, (service.expiresAt - now) / 1000);
  const width = service.ttl > 0 ? Math.min(40, (seconds / service.ttl) * 40) : 0;
  return html`<span class="remaining">
    <svg viewBox="0 0 40 4" width="40" height="4" aria-hidden="true"><path d="M0 2H40" /><path class="mark" d="M0 2H${width.toFixed(1)}" /></svg>
    ${duration(Math.ceil(seconds))}
  </span>`;
}

/** One mark per refresh; now is at the right edge. */
function Timeline({ service, now }) {
  const { refreshes, endedAt } = service;
  const x = (time) => (200 - ((now - time) / MEMORY) * 200).toFixed(1);
  return html`<svg class="timeline" viewBox="0 0 200 16" width="200" height="16" role="img" aria-label="${refreshes.length} times">
    <path d="M0 15.5H200" />${refreshes.map((time) => html`<path class="mark" d="M${x(time)} 3V15" />`)}
    ${endedAt && html`<path class="end" d="M${x(endedAt)} 3V15" />`}
  </svg>`;
}
