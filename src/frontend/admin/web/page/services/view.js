// The services with the states of their instances, and how regularly each key with a TTL is refreshed.

import { cleanKey, keyPath } from "../lib/client.js";
import { count, duration, plural, printable, timeOfDay } from "../lib/format.js";
import { html, useEffect, useMemo, useNow, useStore } from "../lib/ui.js";
import { Commands, quote } from "../help/commands.js";
import { Scope } from "../login.js";
import { Catalog, KEYS_MAX } from "./catalog.js";
import { FLAPPING_LOSSES, RECENT, isFlapping, summarize } from "./instances.js";
import { LIMIT, MEMORY } from "./refreshes.js";

const PREFIX = "/services";
const LEVELS = { running: "good", late: "warning", stopped: "bad" };
const INSTANCE_LEVELS = { up: "good", invalid: "bad", down: "bad", expired: "warning", removed: "neutral" };
/** A list of this age is called old, in milliseconds. It is longer than the longest pause between two reads. */
const OLD = 15_000;
const REFRESH_COLUMNS = ["Refreshes", "Every", "Expires in"];

/** `path` is the prefix in the URL, if there is one. */
export function prefixOf(path) {
  return path.startsWith("/") ? cleanKey(path) : PREFIX;
}

/** `services` has the refreshes of the keys with a TTL. */
export function ServicesView({ services: refreshes, monitor, prefix }) {
  const { list, error, client } = useStore(refreshes);
  const now = useNow();
  useEffect(() => refreshes.follow(), [refreshes]);
  const catalog = useCatalog(client, monitor, prefix);
  const { services, unnamed } = catalog;
  const instances = services.flatMap((service) => service.instances);
  const isOld = catalog.readAt > 0 && now - catalog.readAt > OLD;
  const keys = new Set(instances.map(({ key }) => key));
  const others = list.filter(({ key }) => !keys.has(key));
  return html`<section aria-labelledby="services-title">
    <div class="toolbar">
      <h1 id="services-title">Services</h1>
      <span role="status">${services.length > 0 && html`<${Summary} catalog=${catalog} services=${services} instances=${instances} isOld=${isOld} />`}</span>
      <${PrefixChooser} prefix=${prefix} />
    </div>
    <${Scope} client=${client} error=${error ?? catalog.error ?? catalog.reasonError} />
    ${isOld && html`<p class="message warning">This list is ${duration((now - catalog.readAt) / 1000)} old.</p>`}
    ${unnamed > 0 && html`<p class="message warning">The list lacks ${plural(unnamed, "key")} that expired together with others.
      ${" "}<code>quorate services</code> names them all.</p>`}
    ${catalog.isCut && html`<p class="message warning">This prefix has too many keys. The page shows only the first ones,
      at most ${count(KEYS_MAX)}. Use <code>quorate services</code> to see all.</p>`}
    ${services.length > 0 && html`<${ServiceTable} services=${services} refreshes=${refreshes.byKey} catalog=${catalog} now=${now} />`}
    ${services.length === 0 && catalog.readAt > 0 && html`<p class="note">${catalog.isReading ? "Loading…"
      : html`No service${catalog.isPartial && ` that ${client.user} may read`} is registered below <code>${prefix}/</code>.`}</p>`}
    <${HistoryNote} catalog=${catalog} />
    ${others.length > 0 && (catalog.readAt > 0 || catalog.error) && html`<${OtherKeys} list=${others} now=${now} />`}
    ${list.length > 0 && html`<p class="note">The marks show the refreshes of the last two minutes, since this page was
      opened.${list.length >= LIMIT && ` They cover the ${LIMIT} keys that expire next.`}</p>`}
    ${client.directory && html`<p class="note">Refreshes and other keys with a TTL are shown only below <code>${client.directory}/</code>.</p>`}
    <${Commands} client=${client} items=${[
      { what: "Register an instance for 60 seconds", curl: [`${keyPath(prefix)}/web/1`, "-XPUT", "-d", "value=10.0.0.7:80", "-d", "ttl=60"], etcdctl: `set ${quote(`${prefix}/web/1`)} 10.0.0.7:80 --ttl 60` },
      { what: "List the keys that expire next", curl: ["/v2/keys/?expiring=true&limit=20"] },
    ]} />
  </section>`;
}

function useCatalog(client, monitor, prefix) {
  const v3Status = () => monitor.serving.status.v3;
  const catalog = useStore(useMemo(() => new Catalog(client, prefix, v3Status), [client, prefix]));
  useEffect(() => catalog.follow(), [catalog]);
  return catalog;
}

function PrefixChooser({ prefix }) {
  const submit = (event) => {
    event.preventDefault();
    location.hash = `#/services/${encodeURI(new FormData(event.target).get("prefix").replace(/^\/+/, ""))}`;
  };
  return html`<form key=${prefix} class="prefix" onSubmit=${submit}>
    <label>Prefix <input name="prefix" required defaultValue=${prefix || "/"} autocomplete="off" autocapitalize="none" spellcheck=${false} /></label>
    <button type="submit">Show</button>
  </form>`;
}

function Summary({ catalog, services, instances, isOld }) {
  const { level, text } = summarize(instances);
  const { client, error, reasonError, historyError, isCut, isPartial, isReading, unnamed } = catalog;
  // Instances that the page has not read may be sick.
  const hasGap = isOld || isCut || unnamed > 0 || error || reasonError || historyError;
  const shown = level !== "good" ? level : hasGap ? "warning" : isReading ? "neutral" : level;
  const scope = isPartial ? ` that ${client.user} may read` : "";
  return html`<span class="state ${shown}">${plural(services.length, "service")}${scope}: ${text}${isReading && " so far"}</span>`;
}

function HistoryNote({ catalog: { error, historyError, historyStart } }) {
  if (historyError && !error) {
    return html`<p class="message warning">The page cannot read the history, which needs a quorum and the v3 API. So it may miss
      instances that have expired or flap. The last error: ${historyError.message}</p>`;
  }
  return historyStart !== null && html`<p class="note">The history on this page reaches back to ${moment(historyStart)}. An instance
    stays listed for ${duration(RECENT / 1000)} after it is gone. It flaps if it has gone ${FLAPPING_LOSSES} times within that time.</p>`;
}

function Head({ columns }) {
  return html`<thead><tr>${[...columns, ...REFRESH_COLUMNS].map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>`;
}

function ServiceTable({ services, refreshes, catalog, now }) {
  return html`<div class="table"><table class="services cards">
    <caption>Services</caption>
    <${Head} columns=${["Instance", "Value", "State", "Since"]} />
    ${services.map(({ name, instances }) => {
      const { level, text } = summarize(instances);
      return html`<tbody key=${name} data-service=${name}>
        <tr class="service"><th scope="rowgroup" colspan="7">${printable(name)} <span class="state ${level}">${text}</span></th></tr>
        ${instances.map((instance) => html`<${InstanceRow} key=${instance.key} instance=${instance}
          refreshed=${refreshes.get(instance.key)} catalog=${catalog} now=${now} />`)}
      </tbody>`;
    })}
  </table></div>`;
}

/** `refreshed` is missing for a key without a TTL of its own, such as one with a lease. */
function InstanceRow({ instance, refreshed, catalog: { readAt, historyStart }, now }) {
  const { key, state, since, value, reason, ttl, losses } = instance;
  const exists = value !== undefined;
  const isRefreshed = exists && refreshed && !refreshed.endedAt;
  const unknownSince = exists && historyStart !== null ? `before ${moment(historyStart)}` : "–";
  const seconds = ttl && duration(Math.ceil(ttl - (now - readAt) / 1000));
  return html`<tr data-instance=${key}>
    <${KeyCell} name=${key} />
    <td class="preview">${(value ?? refreshed?.value ?? "").slice(0, 100)}</td>
    <td class="wraps">
      <span class="state ${INSTANCE_LEVELS[state]}">${state}</span>
      ${isRefreshed && refreshed.state(now) === "late" && html` <span class="state warning">late</span>`}
      ${isFlapping(instance) && html` <span class="state warning">flapping: gone ${losses} times</span>`}
      ${reason && html`<div class="reason">${printable(reason)}</div>`}
    </td>
    <td class="wraps" data-label="Since">${since === null ? unknownSince : moment(since)}</td>
    <td>${refreshed && html`<${Timeline} service=${refreshed} now=${now} />`}</td>
    <td data-label="Every">${refreshed ? regularity(refreshed) : "–"}</td>
    <td data-label="Expires in">${isRefreshed ? html`<${Remaining} service=${refreshed} now=${now} />` : seconds || "–"}</td>
  </tr>`;
}

/** Locks, and services that register outside the prefix. */
function OtherKeys({ list, now }) {
  return html`<h2>Other keys with a TTL</h2>
    <div class="table"><table class="services cards">
      <caption>Other keys with a TTL</caption>
      <${Head} columns=${["Key", "Value", "State"]} />
      <tbody>${list.map((service) => html`<${Row} key=${service.key} service=${service} now=${now} />`)}</tbody>
    </table></div>`;
}

function KeyCell({ name }) {
  return html`<th scope="row"><a href=${`#/keys${encodeURI(name)}`}>${printable(name)}</a></th>`;
}

/** The time of day, with the date unless it is today. */
function moment(time) {
  const date = new Date(time);
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? timeOfDay(date) : `${date.toLocaleDateString("en-GB", { dateStyle: "medium" })}, ${timeOfDay(date)}`;
}

function Row({ service, now }) {
  const state = service.state(now);
  return html`<tr data-key=${service.key}>
    <${KeyCell} name=${service.key} />
    <td class="preview">${service.value.slice(0, 100)}</td>
    <td><span class="state ${LEVELS[state]}">${state === "stopped" ? endOf(service) : state}</span></td>
    <td><${Timeline} service=${service} now=${now} /></td>
    <td data-label="Every">${regularity(service)}</td>
    <td data-label="Expires in">${state === "stopped" ? "–" : html`<${Remaining} service=${service} now=${now} />`}</td>
  </tr>`;
}

function endOf({ ending, endedAt }) {
  if (!ending) return "unknown";
  return ending === "gone" ? ending : `${ending} at ${moment(endedAt)}`;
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
    ${endedAt && service.ending !== "gone" && html`<path class="end" d="M${x(endedAt)} 3V15" />`}
  </svg>`;
}
