// The view of the services, in Chromium.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { accessibilityProblems, openPage, startBrowser } from "./browser.js";
import { Cluster, keepWriting, until } from "./cluster.js";

let browser;

before(async () => {
  browser = await startBrowser();
});

after(() => browser?.close());

/** Starts a member. `set` writes a key through v2, and `put` through v3. */
async function startMember(context) {
  const cluster = await Cluster.start(1);
  const [{ url }] = cluster.members;
  const pages = [];
  context.after(async () => {
    for (const page of pages) await page.context().close();
    await cluster.stop();
    assert.deepEqual(pages.flatMap((page) => page.errors), []);
  });
  const call = cluster.call.bind(cluster);
  const set = (key, value, ttl = 600) => cluster.keys("PUT", key, { value, ttl });
  const put = (key, value, lease = 0) => call("kv/put", { key: btoa(key), value: btoa(value), lease });
  const putAll = async (keys, lease = 0) => {
    const request = (key) => ({ request_put: { key: btoa(key), value: btoa("10.0.0.1:80"), lease } });
    for (let at = 0; at < keys.length; at += 100) await call("kv/txn", { success: keys.slice(at, at + 100).map(request) });
  };
  const compact = async () => call("kv/compaction", { revision: (await put("/other", "v")).header.revision });
  /** The page's `requests` are those for keys and their history. */
  const open = async (prepare) => {
    const page = await openPage(browser, "about:blank");
    pages.push(page);
    page.requests = [];
    page.on("request", (request) => /\/v2\/keys|\/debug\//.test(request.url()) && page.requests.push(request.url()));
    await prepare?.(page);
    await page.goto(`${url}/#/services`);
    return page;
  };
  return { cluster, call, set, put, putAll, compact, open };
}

/** Waits until the page shows exactly these instances, each as "SERVICE KEY STATE". */
async function expectInstances(page, expected) {
  const shown = () => page.locator("[data-instance]").evaluateAll((rows) => rows.map((row) =>
    `${row.parentElement.dataset.service} ${row.dataset.instance} ${row.querySelector(".state").textContent}`));
  await until(async () => isDeepStrictEqual(await shown(), expected)).catch(() => {});
  assert.deepEqual(await shown(), expected);
}

function summary(page, level) {
  return page.locator(`main [role=status] .state.${level}`);
}

function stateOf(page, key) {
  return page.locator(`[data-instance="${key}"] .state, [data-key="${key}"] .state`).first();
}

function numbered(length, name) {
  return Array.from({ length }, (_, at) => name(String(at).padStart(4, "0")));
}

function report(reason) {
  return JSON.stringify({ since: new Date().toISOString(), reason });
}

test("instances of both APIs are grouped by service, and a lock is none", async (context) => {
  const { cluster, set, put, open } = await startMember(context);
  await set("/services/web/1", "10.0.0.1:80");
  await put("/services/web/2", "10.0.0.2:80");
  await set("/services/db", "10.0.0.3:5432");
  // v2 does not see the keys below another key.
  await put("/services/db/replica", "10.0.0.4:5432");
  await set("/announce/mail/1", "10.0.0.5:25");
  const lock = await cluster.keys("POST", "/locks/backup", { value: "host:4242", ttl: 600 });
  const page = await open();
  await expectInstances(page, ["db /services/db up", "db /services/db/replica up", "web /services/web/1 up", "web /services/web/2 up"]);
  await summary(page, "good").getByText("2 services: 4 up").waitFor();
  await page.getByRole("table", { name: "Other keys with a TTL" }).getByText(lock.node.key).waitFor();
  await page.getByText(/The history on this page reaches back to .*\d\d:\d\d:\d\d/).waitFor();
  await page.locator("[data-instance='/services/web/2'] [data-label=Since]").getByText(/\d\d:\d\d:\d\d/).waitFor();

  const reason = "a long reason ".repeat(12).trim();
  await put("/services/db/_down/backup", report(reason));
  await page.locator("[data-instance='/services/db/backup']").getByText(reason, { exact: true }).waitFor();

  await page.getByLabel("Prefix").fill("/announce");
  await page.getByRole("button", { name: "Show" }).click();
  await expectInstances(page, ["mail /announce/mail/1 up"]);
});

test("the view is not green while an instance is down or flaps, and shows the reason as text", async (context) => {
  const { cluster, set, open } = await startMember(context);
  const reason = "<img src=x onerror=alert(1)> refused";
  const fail = async () => {
    await set("/services/web/_down/2", report(`${reason}\u202e`));
    await cluster.keys("DELETE", "/services/web/2");
  };
  const recover = async () => {
    await set("/services/web/2", "10.0.0.2:80");
    await cluster.keys("DELETE", "/services/web/_down/2");
  };
  await set("/services/web/1", "10.0.0.1:80");
  await set("/services/web/2", "10.0.0.2:80");
  const page = await open();
  await summary(page, "good").getByText("1 service: 2 up").waitFor();

  await fail();
  await summary(page, "bad").getByText("1 up, 1 down").waitFor();
  await page.locator("[data-instance='/services/web/2']").getByText(String.raw`${reason}\u{202e}`).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    assert.deepEqual(await accessibilityProblems(page), [], colorScheme);
  }
  await recover();
  await summary(page, "good").getByText("2 up").waitFor();

  for (const step of [fail, recover, fail, recover]) await step();
  for (const viewer of [page, await open()]) await summary(viewer, "warning").getByText("2 up, 1 flapping").waitFor();
});

test("a page that is opened later shows who has expired, also with a shared lease", async (context) => {
  const { cluster, call, set, put, open } = await startMember(context);
  await set("/services/web/1", "10.0.0.1:80", 1);
  await set("/services/web/2", "10.0.0.2:80");
  await cluster.keys("DELETE", "/services/web/2");
  // The announcer of this instance dies while its check fails.
  await set("/services/web/3", "10.0.0.4:80");
  await cluster.keys("DELETE", "/services/web/3");
  await set("/services/web/_down/3", "sick", 1);
  const { ID: lease } = await call("lease/grant", { TTL: 10 });
  await put("/services/db/1", "10.0.0.3:5432", lease);
  await put("/services/mail/1", "10.0.0.3:25", lease);
  await until(async () => !(await cluster.keys("GET", "/services/mail/1")).node);

  const page = await open();
  await expectInstances(page, [
    "db /services/db/1 expired", "mail /services/mail/1 expired", "web /services/web/1 expired", "web /services/web/3 expired",
    "web /services/web/2 removed",
  ]);
  await summary(page, "bad").getByText("3 services: 0 up, 4 expired").waitFor();
  assert.deepEqual(await accessibilityProblems(page), []);
});

test("one of 200 services dies, and the page shows it without a request for each", async (context) => {
  const { cluster, set, open } = await startMember(context);
  const keys = numbered(200, (number) => `/services/s${number}/1`);
  await Promise.all(keys.map((key) => set(key, "10.0.0.1:80")));
  const page = await open();
  await summary(page, "good").getByText("200 services: 200 up").waitFor();

  await set(keys[150], "10.0.0.1:80", 1);
  await summary(page, "warning").getByText("200 services: 199 up, 1 expired").waitFor();
  assert.equal(await page.locator("[data-instance]").first().getAttribute("data-instance"), keys[150]);
  await set("/services/s0199/_down/1", report("refused"));
  await cluster.keys("DELETE", keys[199]);
  await summary(page, "bad").getByText("198 up, 1 down, 1 expired").waitFor();

  // The parts of the page read at their own pace, at most once per second.
  const seconds = await page.evaluate(() => performance.now() / 1000);
  context.diagnostic(`${page.requests.length} requests in ${seconds.toFixed(1)} s`);
  assert(page.requests.length < 10 * seconds + 10, `${page.requests.length} requests in ${seconds} s`);
});

test("reasons that are older than the history are read once, and the view is not green before", async (context) => {
  const { set, put, putAll, compact, open } = await startMember(context);
  await putAll(numbered(40, (number) => `/services/s${number}/1`));
  await set("/services/s0020/_down/2", report("old"));
  // Without v2, an announcer writes its reason here.
  await put("/_down/services/s0030/2", report("outside"));
  await compact();
  const { promise, resolve } = Promise.withResolvers();
  const page = await open((page) => page.route(/\/(v2\/keys\/|v3\/keys\?).*_down/, (route) => promise.then(() => route.continue())));
  await summary(page, "neutral").getByText("40 services: 40 up so far").waitFor();
  resolve();
  await summary(page, "bad").getByText("40 services: 40 up, 2 down", { exact: true }).waitFor();

  await put("/_down/services/s0010/2", report("later"));
  await page.locator("[data-instance='/services/s0010/2']").getByText("later").waitFor();
  page.requests = [];
  const start = Date.now();
  await sleep(3000);
  assert(page.requests.length < (Date.now() - start) / 100 + 10, page.requests.join("\n"));
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("one request reads the old reasons of 200 services", async (context) => {
  const { set, putAll, compact, open } = await startMember(context);
  await putAll(numbered(200, (number) => `/services/s${number}/1`));
  for (const number of numbered(60, String)) await set(`/services/s${number}/_down/2`, report("old"));
  await set("/services/s0199/_down/2", JSON.stringify({ padding: "x".repeat(2000), reason: "after a long text" }));
  await compact();
  const page = await open();
  await summary(page, "bad").getByText("200 services: 200 up, 61 down", { exact: true }).waitFor();
  await page.locator("[data-instance='/services/s0199/2']").getByText("after a long text").waitFor();
  const seconds = await page.evaluate(() => performance.now() / 1000);
  assert(page.requests.length < 10 * seconds + 10, `${page.requests.length} requests in ${seconds} s`);
});

test("without the history, the page still finds reasons, and is not green", async (context) => {
  const { set, open } = await startMember(context);
  await set("/services/web/1", "10.0.0.1:80");
  const page = await open((page) => page.route(/\/debug\/v3\/changes/, (route) => route.abort()));
  await summary(page, "warning").getByText("1 service: 1 up", { exact: true }).waitFor();
  await set("/services/web/_down/2", report("refused"));
  await summary(page, "bad").getByText("1 up, 1 down").waitFor();
});

test("a list that is old says so", async (context) => {
  const { set, open } = await startMember(context);
  await set("/services/web/1", "10.0.0.1:80");
  const page = await open();
  await summary(page, "good").waitFor();
  // A hidden page reads nothing.
  await page.evaluate(() => Object.defineProperty(document, "hidden", { value: true, configurable: true }));
  const old = page.getByText(/This list is .* old/);
  await until(async () => {
    await page.evaluate(() => {
      const { now } = Date;
      Date.now = () => now() + 1000;
    });
    return old.isVisible();
  });
  await summary(page, "warning").waitFor();
  await page.evaluate(() => delete document.hidden);
  await summary(page, "good").waitFor();
});

test("a prefix with too many keys is not green, while other clients write", async (context) => {
  const { set, putAll, open } = await startMember(context);
  // Directories count too, and need no time to render.
  await putAll(numbered(300, (number) => `/services/web/${number}/a/b/c/d/e/f/1`));
  await set("/services/a/1", "10.0.0.1:80");
  const stop = keepWriting(50, (round) => set("/services/a/1", `10.0.0.1:${round + 1}`));
  try {
    const page = await open();
    await page.getByText("This prefix has too many keys").waitFor();
    await summary(page, "warning").getByText(/^2 services: 2\d\d up$/).waitFor();
  } finally {
    await stop();
  }
});

test("expired keys whose names the page cannot find are counted", async (context) => {
  const { cluster, call, put, putAll, compact, open } = await startMember(context);
  const { ID } = await call("lease/grant", { TTL: 10 });
  await putAll(["/services/db/1", "/services/mail/1", "/services/web/1"], ID);
  await put("/services/web/2", "10.0.0.2:80");
  await compact();
  await until(async () => !(await cluster.keys("GET", "/services/web/1")).node);
  const page = await open();
  await page.getByText("The list lacks 2 keys that expired together with others").waitFor();
});

test("the end of a key is called an expiry only if the history says so", async (context) => {
  const { cluster, set, open } = await startMember(context);
  const keys = ["/locks/removed", "/locks/expired", "/locks/forgotten"];
  for (const key of keys) await set(key, "owner");
  const page = await open((page) => page.route(/history\?key=\/locks\/forgotten/, (route) => route.fulfill({ json: { items: [] } })));
  for (const key of keys) await stateOf(page, key).getByText("running").waitFor();
  await page.getByRole("navigation").getByRole("link", { name: "Cluster" }).click();
  await page.getByRole("heading", { name: "healthy" }).waitFor();

  await set(keys[1], "owner", 1);
  await until(async () => !(await cluster.keys("GET", keys[1])).node);
  for (const key of [keys[0], keys[2]]) await cluster.keys("DELETE", key);
  // The TTLs that the page has seen run out while it shows another view.
  await page.evaluate(() => {
    const { now } = Date;
    Date.now = () => now() + 700_000;
  });
  await page.getByRole("navigation").getByRole("link", { name: "Services" }).click();
  await stateOf(page, keys[0]).getByText(/^removed at /).waitFor();
  await stateOf(page, keys[1]).getByText(/^expired at /).waitFor();
  await stateOf(page, keys[2]).getByText("gone", { exact: true }).waitFor();
});
