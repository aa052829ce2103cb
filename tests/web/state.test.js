// What the start page says about a cluster, without a browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { headline, problems } from "../../src/frontend/admin/web/page/cluster/state.js";

/** Members whose statuses differ from a healthy one as given. `null` does not respond. */
function cluster(...changes) {
  const healthy = { healthy: true, leader: "n1", leaderUptime: 60, term: 2, alarms: [], members: [], version: "1" };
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

test("without a quorum, the page names the local backup and the recovery", () => {
  const [{ remedy }] = problems(cluster({ healthy: false, leader: null }, null, null), 2);
  assert.match(remedy, /backup --local.*Recover after a lost quorum/);
});
