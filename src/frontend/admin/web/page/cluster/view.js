// The start page: is the cluster well, who leads, and what does each member do?

import { bytes, count, duration, latency } from "../lib/format.js";
import { html, useNow, useStore } from "../lib/ui.js";
import { Commands } from "../help/commands.js";
import { Chart } from "./chart.js";
import { conditionOf, headline, leaderOf, problems } from "./state.js";

export function ClusterView({ monitor }) {
  const { members, rates } = useStore(monitor);
  const now = useNow();
  const { level, text, leader } = headline(members);
  return html`<section aria-labelledby="cluster-title">
    <h1 id="cluster-title" class="headline ${level}">${text} <small>${leader}</small></h1>
    <${Problems} list=${problems(members, now)} />
    <${Members} members=${members} rates=${rates} now=${now} />
    <${Charts} samples=${rates.samples} />
    <${Numbers} members=${members} />
    <${Commands} items=${[
      { what: "List the members", curl: ["/v2/members"], etcdctl: "member list" },
      { what: "Check the health", curl: ["/health"], shell: "quorate status" },
      { what: "Read the state of one member", curl: ["/v2/status"] },
      { what: "Read the metrics for Prometheus", curl: ["/metrics"] },
    ]} client=${monitor.client} />
  </section>`;
}

function Problems({ list }) {
  if (list.length === 0) return null;
  return html`<ul class="problems" aria-label="Problems">
    ${list.map((problem) => html`<li key=${problem.text.replace(/\d+/g, "")} class=${problem.level}>
      <strong>${problem.text}</strong> ${problem.remedy}
    </li>`)}
  </ul>`;
}

function Charts({ samples }) {
  const values = (name) => samples.map((sample) => sample[name]);
  const perSecond = (value) => `${value > 0 && value < 10 ? value.toFixed(1) : count(value)}/s`;
  return html`<div class="charts">
    <${Chart} title="Reads" lines=${[{ values: values("reads") }]} format=${perSecond} minimum=${10} />
    <${Chart} title="Writes" lines=${[{ values: values("writes") }]} format=${perSecond} minimum=${10} />
    <${Chart} title="Watches" lines=${[{ values: values("watchers") }]} format=${count} minimum=${10} />
    <${Chart} title="Latency (99 %)" format=${latency} minimum=${0.002} lines=${[
      { label: "read", values: values("readLatency") },
      { label: "write", values: values("writeLatency") },
    ]} />
  </div>`;
}

function Members({ members, rates, now }) {
  return html`<div class="table"><table class="members cards">
    <caption>Members</caption>
    <thead><tr>
      ${["Member", "State", "Role"].map((column) => html`<th scope="col">${column}</th>`)}
      ${["Reads", "Writes", "Behind by", "Free disk", "Running for"].map((column) => html`<th scope="col" class="number">${column}</th>`)}
      ${["Version", "Address"].map((column) => html`<th scope="col">${column}</th>`)}
    </tr></thead>
    <tbody>${members.map((member) => html`<${MemberRow} key=${member.id}
      member=${member} members=${members} rates=${rates.byMember.get(member.id)} now=${now} />`)}</tbody>
  </table></div>`;
}

function MemberRow({ member, members, rates, now }) {
  const { level, text } = conditionOf(member, members);
  const { status } = member;
  // Old numbers of a member that does not respond would mislead.
  const cell = (label, value) => html`<td class="number" data-label=${label}>${member.responds ? value() : "–"}</td>`;
  const since = level === "bad" && member.failingSince ? ` for ${duration((now - member.failingSince) / 1000)}` : "";
  return html`<tr data-member=${member.name}>
    <th scope="row" title="ID ${member.id}">${member.name}</th>
    <td><span class="state ${level}">${text}${since}</span></td>
    <td data-label="Role">${roleOf(member, members)}</td>
    ${cell("Reads", () => `${count(rates?.reads ?? 0)}/s`)}
    ${cell("Writes", () => `${count(rates?.writes ?? 0)}/s`)}
    ${cell("Behind by", () => count(member.lag))}
    ${cell("Free disk", () => (status.freeDiskBytes === null ? "–" : bytes(status.freeDiskBytes)))}
    ${cell("Running for", () => duration(status.uptime))}
    <td data-label="Version">${member.responds ? status.version : "–"}</td>
    <td data-label="Address">${member.url ? html`<a href=${member.url}>${member.url}</a>` : peerHost(member)}</td>
  </tr>`;
}

/** The machine of a member that serves no other one. */
function peerHost({ listed }) {
  return listed.peerURLs?.[0]?.replace(/^\w+:\/\/|:\d+$/g, "") ?? "–";
}

function roleOf(member, members) {
  if (member === leaderOf(members)) return html`<strong class="leader">leader</strong>`;
  if (member.listed.isLearner) return "standby";
  return member.responds ? "follower" : "voter";
}

function Numbers({ members }) {
  const newest = members.filter((member) => member.responds).map((member) => member.status)
    .sort((a, b) => b.applied - a.applied)[0];
  if (!newest) return null;
  const items = [
    ["Keys", count(newest.v3?.keys ?? newest.keys)],
    ["with a TTL", count(newest.keysWithTtl)],
    ["Size", bytes(newest.bytes)],
    ["Index", count(newest.index)],
    ...(newest.v3?.state === "on" ? [["Revision", count(newest.v3.revision)], ["Leases", count(newest.v3.leases)]] : []),
    ["Raft term", count(newest.term)],
    ...(Number.isInteger(newest.failuresSurvived) ? [["Failures it survives", count(newest.failuresSurvived)]] : []),
    ...(Number.isInteger(newest.readyStandbys) ? [["Ready standbys", count(newest.readyStandbys)]] : []),
  ];
  return html`<dl class="numbers">${items.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}
