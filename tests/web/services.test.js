// The view of the services, in Chromium.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { accessibilityProblems, openPage, startBrowser } from "./browser.js";
import { Cluster, until } from "./cluster.js";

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
  const open = async () => {
    pages.push(await openPage(browser, `${url}/#/services`));
    return pages.at(-1);
  };
  return { cluster, call, set, put, open };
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
