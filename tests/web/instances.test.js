// What the page says about services, without a browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { addressProblem } from "../../src/frontend/admin/web/page/services/address.js";
import { History } from "../../src/frontend/admin/web/page/services/history.js";
import { RECENT, groupServices, isFlapping, serviceOf, summarize } from "../../src/frontend/admin/web/page/services/instances.js";

const NOW = Date.parse("2030-05-01T14:30:00Z");
const [A, B] = ["/services/web/a", "/services/web/b"];

/** An item of `/debug/v3/changes`. Revision 100 is now, and each one before it a second earlier. */
function change(revision, kind, firstKey, keys = 1) {
  return { revision, timeMs: NOW - (100 - revision) * 1000, kind, keys, firstKey };
}

function historyOf(...changes) {
  const history = new History();
  history.add(changes);
  return history;
}

function instancesOf(keys, history = new History(), now = NOW) {
  const entries = Object.entries(keys).map(([key, value]) => ({ key, value }));
  return groupServices("/services", entries, history.changes, now).flatMap(({ instances }) => instances);
}

test("the keys below the prefix are instances, unless they are hidden", () => {
  for (const [key, service] of [
    ["/services/web/1", "web"],
    ["/services/apache80", "apache80"],
    ["/services/web/east/1", "web"],
    ["/services/web/_down/1", null],
    ["/services/_down/apache80", null],
    ["/services//1", null],
    ["/services-old/web", null],
    ["/locks/backup", null],
  ]) {
    assert.equal(serviceOf("/services", key), service, key);
  }
  assert.equal(serviceOf("", "/web/1"), "web");
});

test("an instance whose value is no address is invalid", () => {
  for (const value of [
    "10.0.0.7:80", " 10.0.0.7:80\n", "[fd00::7]:443", "db-1.example.com.:5432", '{"host":"10.0.0.7","port":80,"priority":10}',
    '{"Host":"fd00::7","Port":80}', '{"host":"10.0.0.7"}', '{"Op":0,"Addr":"10.0.0.7:80"}',
  ]) assert.equal(addressProblem(value), null, value);
  for (const value of [
    "", "10.0.0.7", "fd00::7:80", "http://10.0.0.7:80", "10.0.0.7:0", "10.0.0.7:65536", "10.0.0.7:80; }", ":80", "10.0.0.256:80",
    "[a]:80", "a b:80", "a..b:80", "-rf:80", `${"a".repeat(64)}:80`, `${"abc.".repeat(64)}a:80`,
    '{"host":"a","port":-1}', '{"host":"a","port":"80"}', '{"text":"a"}', "{",
  ]) assert(addressProblem(value), value);
  for (const value of ["0.0.0.0:80", "[::]:80", "[0::0]:80", "[::ffff:0.0.0.0]:80", '{"host":"::"}', '{"Addr":"0.0.0.0:80"}']) {
    assert.match(instancesOf({ [A]: value })[0].reason, /only for listening/, value);
  }
  assert.match(addressProblem('{"host":"a","port":"80"}'), /without quotes/);
  assert.deepEqual(summarize(instancesOf({ [A]: "a:80", [B]: "b" })), { level: "bad", text: "1 up, 1 invalid" });
});

test("each instance has its state, and the time since when", () => {
  const history = historyOf(
    change(10, "create", A), change(20, "update", A), change(30, "delete", B),
    change(40, "expire", "/services/web/c"), change(50, "delete", "/services/web/d"),
  );
  const report = JSON.stringify({ since: "2030-05-01T14:00:00Z", reason: "refused" });
  const instances = instancesOf({ [A]: "a:80", "/services/web/_down/b": report, "/services/web/e": "e:80" }, history);
  assert.deepEqual(instances.map(({ key, state, since, reason }) => [key.at(-1), state, since && (NOW - since) / 1000, reason]), [
    ["b", "down", 1800, "refused"],
    ["c", "expired", 60, undefined],
    ["a", "up", 90, undefined],
    ["d", "removed", 50, undefined],
    ["e", "up", null, undefined],
  ]);
  assert.deepEqual(summarize(instances), { level: "bad", text: "2 up, 1 down, 1 expired" });
  assert.deepEqual(summarize(instancesOf({ [A]: "a:80" }, history, NOW + RECENT)), { level: "good", text: "1 up" });
});

test("sick services come first", () => {
  const keys = { "/services/a/1": "a:80", "/services/b/1": "b:80", "/services/c/_down/1": "refused", "/services/d/1": "d:80" };
  const instances = instancesOf(keys, historyOf(change(40, "expire", "/services/d/2")));
  assert.deepEqual(instances.map(({ key }) => key.slice(-3)), ["c/1", "d/2", "d/1", "a/1", "b/1"]);
});

test("a report of any form marks its instance as down, unless the key exists", () => {
  for (const value of ["no JSON", "null", '{"since": "soon", "reason": 7}']) {
    const [{ key, state, since, reason }] = instancesOf({ "/services/_down/db": value });
    assert.deepEqual([key, state, since, reason], ["/services/db", "down", null, value]);
  }
  assert.equal(instancesOf({ "/services/_down/db": "x".repeat(5000) })[0].reason.length, 500);
  assert.equal(instancesOf({ "/services/db": "db:5432", "/services/_down/db": "old" })[0].state, "up");
});

test("an instance flaps if it comes and goes, but not if it restarts or sends heartbeats", () => {
  const flaps = (kinds, now) => {
    const history = historyOf(...kinds.split(" ").map((kind, at) => change(90 + at, kind, A)));
    return isFlapping(instancesOf({ [A]: "a:80" }, history, now)[0]);
  };
  assert(!flaps("create update update update update"));
  assert(!flaps("create delete create delete create"));
  assert(flaps("delete create expire create delete create"));
  assert(!flaps("delete create expire create delete create", NOW + RECENT));
});

test("a key that has expired together with another one is found, and looked up once", () => {
  const history = historyOf(change(10, "create", A), change(11, "create", B), change(12, "create", "/services/db"));
  const present = new Set(["/services/db"]);
  assert.deepEqual(history.unexplained(present), []);
  history.add([change(20, "expire", A, 2)]);
  assert.deepEqual(history.unexplained(present), [B]);
  history.explain(B, [{ revision: 20, before: {}, after: null }, { revision: 11, before: null, after: {} }]);
  assert.deepEqual(history.unexplained(present), []);
  assert.deepEqual(instancesOf({}, history).map(({ state, losses }) => [state, losses]), [["expired", 1], ["expired", 1]]);
});

test("a key that was created together with another one is looked up once", () => {
  const history = historyOf(change(10, "create", A, 2));
  assert.deepEqual(history.unexplained(new Set([A, B])), [B]);
  history.explain(B, [{ revision: 10, before: null, after: {} }]);
  assert.deepEqual(history.unexplained(new Set([A, B])), []);
  assert.equal(instancesOf({ [B]: "b:80" }, history)[0].since, NOW - 90_000);
});

test("transactions that swap a key and its report count as changes", () => {
  const history = historyOf(change(10, "create", A), change(20, "mixed", "/services/web/_down/a", 2), change(30, "mixed", A, 2));
  assert(history.unexplained(new Set([A])).includes(A));
  history.explain(A, [{ revision: 30, before: null, after: {} }, { revision: 20, before: {}, after: null }]);
  const [{ since, losses }] = instancesOf({ [A]: "a:80" }, history);
  assert.deepEqual([since, losses], [NOW - 70_000, 1]);
});

test("the history forgets instances that are long gone, but not since when the others are up", () => {
  const history = historyOf(change(10, "delete", A), change(20, "create", A), change(30, "expire", B));
  history.prune(new Set([A]), NOW + RECENT);
  assert.deepEqual([...history.changes], [[A, [{ revision: 20, time: NOW - 80_000, kind: "create" }]]]);
});
