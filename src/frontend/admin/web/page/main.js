// The frame of the page: navigation, login, and the view that the URL names.

import { Client, cleanKey } from "./lib/client.js";
import { html, render, useEffect, useLayoutEffect, useMemo, useState, useStore } from "./lib/ui.js";
import { Monitor } from "./cluster/monitor.js";
import { headline } from "./cluster/state.js";
import { ClusterView } from "./cluster/view.js";
import { EventStream } from "./events/stream.js";
import { EventsView } from "./events/view.js";
import { HelpView } from "./help/view.js";
import { KeyBrowser } from "./keys/browser.js";
import { KeysView } from "./keys/view.js";
import { Login } from "./login.js";
import { Services } from "./services/refreshes.js";
import { ServicesView, prefixOf } from "./services/view.js";
import { V3View } from "./v3/view.js";

const VIEWS = [["cluster", "Cluster"], ["keys", "Keys"], ["events", "Events"], ["services", "Services"], ["v3", "v3"], ["help", "Help"]];
/** The views that read `/v2/keys`. */
const NEED_V2 = ["Keys", "Events", "Services"];

const client = new Client(location.origin);
const monitor = new Monitor(client, location.origin);

/** The view and its argument: `#/keys/services/web` is the view `keys` of `/services/web`. */
function useRoute() {
  const read = () => {
    const [, view = "cluster", argument = ""] = location.hash.match(/^#\/(\w+)(.*)$/) ?? [];
    return { view, argument: decode(argument) };
  };
  const [route, setRoute] = useState(read);
  // `useEffect` would run only after the next paint, and miss a change before that.
  useLayoutEffect(() => {
    const update = () => setRoute(read());
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  return route;
}

function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function Page() {
  useStore(monitor);
  useStore(client);
  const { view, argument } = useRoute();
  const title = VIEWS.find(([name]) => name === view)?.[1] ?? "Cluster";
  const isKnown = monitor.members.length > 0 && !client.needsLogin;
  const isOffered = (label) => monitor.hasV2 || !NEED_V2.includes(label);
  const { level, text, leader } = isKnown ? headline(monitor.members) : { level: "", text: "Connecting…", leader: "" };
  useEffect(() => {
    document.title = `${["", "good"].includes(level) ? "" : "⚠ "}${title} – Quorate`;
  }, [title, level]);
  useLayoutEffect(() => {
    if (title === "Keys") client.approach(cleanKey(argument));
    if (title === "Services") client.approach(prefixOf(argument));
  }, [title, argument, client.user]);
  return html`
    <a class="skip" href="#main" onClick=${skipToMain}>Skip to the content</a>
    <header class="top">
      <a class="brand" href="#/cluster"><img src="/web/icon.svg" alt="" width="22" height="22" />Quorate</a>
      <nav aria-label="Views">${VIEWS.filter(([, label]) => isOffered(label)).map(([name, label]) => html`
        <a href="#/${name}" aria-current=${label === title ? "page" : undefined}>${label}</a>`)}</nav>
      ${isKnown && html`<a class="state ${level}" href="#/cluster" title=${text}>${level === "good" ? "Healthy" : "Problem"}</a>`}
      ${client.login && html`<button type="button" class="quiet" onClick=${logout}>Log out ${client.login.name}</button>`}
      ${isKnown && !client.login && client.user && html`<span class="note" title="The user in the certificate">${client.user}</span>`}
    </header>
    <p class="for-screen-readers" role="status">${isKnown && `${text} ${leader.replace(/ for .*/, ".")}`}</p>
    <main id="main" tabindex="-1">
      ${client.needsLogin && html`<${Login} client=${client} />`}
      ${!isKnown && !client.needsLogin && html`<p class="note">${monitor.error ? `${monitor.error.message}. Trying again…` : text}</p>`}
      ${isKnown && title !== "Cluster" && html`<${Outage} level=${level} text=${text} />`}
      ${isKnown && html`<${Views} key=${client.scope} shown=${isOffered(title) && title} argument=${argument} />`}
      ${isKnown && !isOffered(title) && html`<h1>${title}</h1><p class="note">This view needs the v2 API, but the member runs with
        ${" "}<code>--enable-v2=false</code>. <a href="#/v3/keys">Show the keys through v3</a>.</p>`}
    </main>`;
}

/** Owns all that the page remembers of the keys. Another login or directory gets a new instance, which knows nothing. */
function Views({ shown, argument }) {
  const events = useMemo(() => new EventStream(client, monitor), []);
  const browser = useMemo(() => new KeyBrowser(client, events), []);
  const services = useMemo(() => new Services(client), []);
  return html`
    ${shown === "Cluster" && html`<${ClusterView} monitor=${monitor} />`}
    ${shown === "Keys" && html`<${KeysView} browser=${browser} monitor=${monitor} path=${cleanKey(argument)} navigate=${showKey} />`}
    ${shown === "Events" && html`<${EventsView} events=${events} client=${client} filter=${argument.slice(1)} navigate=${filterEvents} />`}
    ${shown === "Services" && html`<${ServicesView} services=${services} monitor=${monitor} prefix=${prefixOf(argument)} />`}
    ${shown === "v3" && html`<${V3View} monitor=${monitor} path=${argument} />`}
    ${shown === "Help" && html`<${HelpView} monitor=${monitor} />`}`;
}

/** The views show the state of one member, also while it has no leader. */
function Outage({ level, text }) {
  if (level !== "bad" && !monitor.isBehind) return null;
  const cause = level === "bad" ? text : `${monitor.serving.name} is not up to date with the cluster.`;
  return html`<p class="message bad" role="alert">${cause} The page may show old keys.</p>`;
}

/** The new page contains neither the password nor the keys that the user could read. */
function logout() {
  // The rest of the URL may name a key.
  history.replaceState(null, "", location.hash.match(/^#\/\w+/)?.[0] ?? "#");
  location.reload();
}

function showKey(key) {
  location.hash = `#/keys${encodeURI(key)}`;
}

/** Does not add each typed letter to the history of the browser. */
function filterEvents(text) {
  location.replace(`#/events/${encodeURI(text)}`);
  // The browser's own event comes later. Until then, a new render would put the old text back into the field.
  dispatchEvent(new Event("hashchange"));
}

/** The link would change the view, because the URL names it after `#`. */
function skipToMain(event) {
  event.preventDefault();
  document.getElementById("main").focus();
}

render(html`<${Page} />`, document.body);
monitor.start();
