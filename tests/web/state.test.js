// What the start page says about a cluster, without a browser.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { headline, problems } from "../../src/frontend/admin/web/page/cluster/state.js";

/** Members whose statuses differ from a healthy one as given. `null` does not respond. */
function cluster(...changes) {
  const alarmAdvice = Object.fromEntries(["SPLIT", "CORRUPT"].map((alarm) => [alarm, { meaning: "it is raised", remedy: `See ${alarm}.` }]));
  const healthy = { healthy: true, leader: "n1", leaderUptime: 60, term: 2, alarms: [], alarmAdvice, members: [], version: "1" };
  return changes.map((change, at) => ({
    id: `n${at + 1}`,
    name: `n${at + 1}`,
    url: `http://n${at + 1}:4001`,
    listed: {},
    responds: change !== null,
    failingSince: change ? null : 1,
    status: { ...healthy, ...change },
  }));
}

test("two leaders or the alarm SPLIT mean two clusters, but an election does not", () => {
  for (const [change, isSplit] of [
    [{}, false],
    [{ leader: "n3" }, true],
    [{ alarms: ["SPLIT"] }, true],
    [{ leader: "n3", leaderUptime: 0.5 }, false],
    [{ leader: "n3", healthy: false }, false],
  ]) {
    const members = cluster({}, {}, change);
    assert.equal(headline(members).text.includes("two clusters"), isSplit, JSON.stringify(change));
    assert.equal(/SPLIT/.test(problems(members, 2)[0]?.remedy), isSplit, JSON.stringify(change));
  }
});

test("without a quorum, the page names the recovery", () => {
  const [{ remedy }, ...others] = problems(cluster({ healthy: false, leader: null }, null, null), 2);
  assert.match(remedy, /n2, n3.*quorate recover.*quorate status.*Recover after a lost quorum/);
  assert.deepEqual(others, []);
});

test("another secret is no reason for a recovery or a replacement", () => {
  const connectionError = "the other side has another cluster secret; give all machines the same one";
  const links = { members: ["n2", "n3"].map((id) => ({ id, connected: false, connectionError })) };
  for (const members of [cluster({ ...links, healthy: false, leader: null }, null, null), cluster(links, null, {})]) {
    const [{ text, remedy }] = problems(members, 2);
    assert.match(`${text} ${remedy}`, /cut off.*another cluster secret.*Compare the column SECRET/);
  }
});

test("a dead standby of a cluster that heals itself is no problem", () => {
  const members = cluster({}, {}, {}, null);
  members[3].listed = { isLearner: true, isSpare: true };
  assert.deepEqual([headline(members).level, problems(members, 2)], ["good", []]);
  members[3].listed.isSpare = false;
  assert.deepEqual([headline(members).level, problems(members, 2).length], ["warning", 1]);
});

test("a dead voter and a lost token get the advice of quorate status", () => {
  const report = readFileSync(new URL("../../src/tools/status/report.rs", import.meta.url), "utf8");
  for (const [members, advice] of [
    [cluster({ readyStandbys: 1 }, {}, null), /^Wait/],
    [cluster({ readyStandbys: 0, repairing: true }, {}, null), /^Wait/],
    [cluster({ readyStandbys: 0 }, {}, null), /new machine with the token/],
    [cluster({ tokenLost: true }, {}, {}), /new token/],
  ]) {
    const remedies = new Set(problems(members, 2).map((problem) => problem.remedy));
    assert.equal(remedies.size, 1);
    const [remedy] = remedies;
    assert.match(remedy, advice);
    assert.ok(report.includes(`"${remedy}"`), remedy);
  }
});

test("alarms and mistakes get the advice of the member, each once", () => {
  const advice = { meaning: "it is wrong", remedy: "Correct it." };
  const shown = (...changes) => problems(cluster(...changes), 2).map(({ text, remedy }) => `${text} ${remedy}`);
  assert.deepEqual(shown({}, { alarms: ["CORRUPT"], alarmAdvice: { CORRUPT: advice } }), ["n2 has the alarm CORRUPT: it is wrong. Correct it."]);
  assert.deepEqual(shown({ mistakes: [advice] }, { mistakes: [advice] }), ["Check the set-up: it is wrong. Correct it."]);
});

test("a member that serves only its own machine is healthy only if it says so", () => {
  const silent = { responds: false, status: null, failingSince: 1 };
  for (const [change, connected, problem] of [
    [{ alarms: ["CORRUPT"] }, true, /^n2 has the alarm CORRUPT/],
    [null, true, /^n2 runs, but the member of this page cannot ask it/],
    [null, false, /^n2 has not responded/],
  ]) {
    for (const clientURLs of [["http://127.0.0.1:4001"], []]) {
      const members = cluster({ members: [{ id: "n2", connected }] }, change, {});
      Object.assign(members[1], { listed: { name: "n2", clientURLs, peerURLs: ["http://n2:7001"] }, url: undefined }, change ? {} : silent);
      assert.match(headline(members).text, /^2 of 3 members healthy/);
      assert.match(problems(members, 2)[0].text, problem);
    }
  }
});
