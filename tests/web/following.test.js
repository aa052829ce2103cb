// What the page shows follows the store, on a busy cluster and through an outage.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { openForTest, startBrowser } from "./browser.js";
import { Cluster, keepWriting, until } from "./cluster.js";

let browser, cluster, stopWriting;

before(async () => {
  [browser, cluster] = await Promise.all([startBrowser(), Cluster.start(3, ["-web-editing"])]);
  stopWriting = keepWriting(50, (round) => set("/busy", round));
});

after(async () => {
  await stopWriting?.();
  await Promise.all([browser?.close(), cluster?.stop()]);
});

const set = (key, value, ttl = "") => cluster.keys("PUT", key, { value, ttl });
const open = (context, view, options) => openForTest(context, browser, `${cluster.members[0].url}/#/${view}`, options);
const row = (page, key) => page.locator(`[role=treeitem][title="${key}"]`);
const header = (page, text) => page.getByRole("banner").getByRole("link", { name: text });

/** Writes many keys through v3. */
async function putAll(keys) {
  for (let at = 0; at < keys.length; at += 100) {
    await cluster.call("kv/txn", { success: keys.slice(at, at + 100).map((key) => ({ request_put: { key: btoa(key), value: btoa("v") } })) });
  }
}

async function goTo(page, text) {
  await page.getByLabel("Go to a key").fill(text);
  await page.keyboard.press("Enter");
}

/** Rows just outside of the tree's box are in the document too. */
async function expectRevealed(page, key) {
  await page.waitForFunction((key) => {
    const [tree, row] = ["[role=tree]", `[aria-selected=true][title="${key}"]`].map((name) => document.querySelector(name)?.getBoundingClientRect());
    return row && row.top >= tree.top && row.bottom <= tree.bottom;
  }, key);
}

test("the remaining times follow refreshes and leases, in every visible directory", async (context) => {
  const keys = ["/times/a/1", "/times/b/1", "/times/b/c/1"];
  for (const key of keys) await set(key, "v", 600);
  const { ID } = await cluster.call("lease/grant", { TTL: 7200 });
  await cluster.call("kv/put", { key: btoa("/times/b/leased"), lease: ID });
  const page = await open(context, `keys${keys[0]}`);
  await row(page, keys[0]).waitFor();
  await goTo(page, keys[2]);
  await row(page, keys[2]).waitFor();

  for (const key of keys) await cluster.keys("PUT", key, { refresh: true, ttl: 90_000 });
  for (const key of keys) await row(page, key).getByText(/^1 d/).waitFor();
  await page.getByRole("article").getByText(/^1 d/).waitFor();

  const leased = row(page, "/times/b/leased");
  await leased.getByText("1 h 59 min").waitFor();
  context.after(keepWriting(100, () => cluster.call("lease/keepalive", { ID })));
  await leased.getByText("2 h").waitFor();
});

test("directories that v3 removes disappear, and hidden keys follow their changes", async (context) => {
  await putAll(["/ghost/a/b"]);
  await set("/shy/_key", "first");
  const page = await open(context, "keys/ghost/a/b");
  await row(page, "/ghost/a/b").waitFor();
  await cluster.call("kv/deleterange", { key: btoa("/ghost/a/b") });
  await row(page, "/ghost").waitFor({ state: "detached" });

  await goTo(page, "/shy/_key");
  await row(page, "/shy/_key").getByText("first").waitFor();
  await set("/shy/_key", "second");
  await row(page, "/shy/_key").getByText("second").waitFor();
  await page.getByRole("article").getByText("second").waitFor();
  await cluster.keys("DELETE", "/shy/_key");
  await row(page, "/shy/_key").waitFor({ state: "detached" });
  await page.getByRole("button", { name: "Create it" }).waitFor();
  await set("/shy/_other", "third");
  await row(page, "/shy/_other").waitFor();
});

test("going to a key reveals it, and it stays in view while keys appear above it", async (context) => {
  const numbered = (prefix, length) => Array.from({ length }, (_, at) => `${prefix}${String(at).padStart(3, "0")}`);
  await putAll([...numbered("/many/k", 600), "/many/z/deep"]);
  const page = await open(context, "keys");
  for (const [text, key] of [["/many/k450", "/many/k450"], ["many/z/", "/many/z"], ["/many/k300", "/many/k300"]]) {
    await goTo(page, text);
    await expectRevealed(page, key);
  }
  await putAll(numbered("/many/a", 100));
  await page.locator("[aria-selected=true][aria-posinset='401']").waitFor();
  await expectRevealed(page, "/many/k300");

  await page.getByRole("tree").press("Home");
  await row(page, "/many/k300").waitFor({ state: "detached" });
  await goTo(page, "/many/k300");
  await expectRevealed(page, "/many/k300");
});

test("the filter of the events keeps its letters and its rows", async (context) => {
  await set("/rare/event", "first");
  const page = await open(context, "events");
  // A busy browser reports a change of the URL late.
  await page.addInitScript(() => addEventListener("hashchange", (event) => {
    if (!event.isTrusted) return;
    event.stopImmediatePropagation();
    setTimeout(() => dispatchEvent(new Event("hashchange")), 500);
  }));
  await page.reload();
  await page.getByRole("cell", { name: "first" }).first().waitFor();
  const field = page.getByLabel("Filter by key");
  await field.pressSequentially("/rare/event", { delay: 120 });
  assert.equal(await field.inputValue(), "/rare/event");

  await putAll(Array.from({ length: 1100 }, (_, at) => `/flood/${at}`));
  await set("/rare/event", "second");
  await page.getByRole("cell", { name: "second" }).waitFor();
  assert.deepEqual(await page.locator("td.preview").allTextContents(), ["second", "first"]);
});

test("the events show the changes of hidden keys and of keys that only v3 sees, or say that they lack them", async (context) => {
  await set("/app/_cfg", "old");
  await set("/app/cfg", "visible");
  const page = await open(context, "events/cfg");
  await page.getByRole("cell", { name: "visible" }).waitFor();
  await page.getByText("They lack hidden keys").waitFor();
  // No event would ever replace this one.
  assert.equal(await page.getByRole("cell", { name: "old" }).count(), 0);

  const changes = page.locator(".changes tbody tr");
  await page.getByLabel("Filter by key").fill("/app/_cfg");
  await changes.filter({ hasText: "create" }).waitFor();
  await set("/app/_cfg", "new");
  await changes.filter({ hasText: "update" }).waitFor();
  await page.getByLabel("Filter by key").fill("config");
  await putAll(["config/db"]);
  await changes.filter({ hasText: "config/db" }).waitFor();
});

test("the events say when the page has missed some", async (context) => {
  const page = await open(context, "events");
  await page.getByRole("link", { name: "/busy" }).first().waitFor();
  const { index } = await cluster.keys("GET", "/absent");
  // The member answers so if its history has dropped the next event while the page was hidden.
  await page.route(/wait=true/, (route) => route.fulfill({ status: 400, json: { errorCode: 401, index } }), { times: 1 });
  // A hidden page ends its watch when it next reads the status.
  await until(async () => {
    for (const value of [true, false]) {
      await page.evaluate((value) => {
        Object.defineProperty(document, "hidden", { value, configurable: true });
        document.dispatchEvent(new Event("visibilitychange"));
      }, value);
      await sleep(1500);
    }
    return page.getByText("The page has missed events").isVisible();
  });
  await page.getByRole("link", { name: "/busy" }).first().waitFor();
});

test("on a phone, the keys and values of the events are in view", async (context) => {
  const page = await open(context, "events/phone", { viewport: { width: 360, height: 740 } });
  await page.getByText("Events appear here").waitFor();
  await set(`/phone/${"k".repeat(100)}`, "v".repeat(300));
  await page.locator("td.preview").waitFor();
  const edges = await page.locator(".events td").evaluateAll((cells) => cells.map((cell) => cell.getBoundingClientRect().right));
  assert(Math.max(...edges) <= 360, `${edges}`);
});

test("a long key leaves room for the other columns, and a key that becomes permanent is not removed", async (context) => {
  await set(`/services/long/${"k".repeat(400)}`, "10.0.0.1:80", 600);
  await set("/kept", "v", 600);
  const page = await open(context, "services");
  await page.locator("[data-instance]").waitFor();
  assert(await page.locator(".table").first().evaluate((table) => table.scrollWidth <= table.clientWidth));
  await page.locator("[data-key='/kept']").waitFor();
  await set("/kept", "v");
  await page.locator("[data-key='/kept']").waitFor({ state: "detached" });
});

test("an error ends when its cause does", async (context) => {
  await set("/broken/bytes", "\0");
  const page = await open(context, "keys");
  await row(page, "/broken").waitFor();
  await page.route("**/v2/keys/broken/**", (route) => route.abort());
  await goTo(page, "/broken");
  await page.getByRole("alert").getByText("does not respond").waitFor();
  await page.unrouteAll();
  await row(page, "/broken/bytes").waitFor();

  await page.route(/raw=true/, (route) => route.abort());
  await row(page, "/broken/bytes").click();
  await page.getByRole("article").getByRole("alert").waitFor();
  await page.unrouteAll();
  await page.getByText("00000000  00").waitFor();
  await page.getByRole("alert").waitFor({ state: "detached" });
});

/** Passes connections on to a member, like `ssh -L`. Returns its URL. */
async function openTunnel(context, { url }) {
  const server = createServer((near) => {
    const far = connect(new URL(url).port, "127.0.0.1");
    for (const [from, to] of [[near, far], [far, near]]) from.on("error", () => to.destroy()).pipe(to);
  });
  context.after(() => server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

test("through a tunnel, the page shows members that the browser cannot reach", async (context) => {
  const tunnel = await openTunnel(context, cluster.members[0]);
  const page = await openForTest(context, browser, "about:blank");
  // A firewall drops these requests.
  await page.route((url) => url.origin !== tunnel, () => {});
  await page.goto(tunnel);
  await page.getByRole("heading", { name: "All 3 members are healthy." }).waitFor();
  await page.getByText("Do this in a terminal").click();
  await page.getByText(`export ETCDCTL_ENDPOINTS=${tunnel}`, { exact: true }).waitFor();
});

test("a standby that joins needs no reload", async (context) => {
  const page = await open(context, "cluster");
  await header(page, "Healthy").waitFor();
  await cluster.addStandby();
  await page.getByRole("heading", { name: "All 4 members are healthy." }).waitFor();
  await header(page, "Healthy").waitFor();
  // The policy of the page is older than the standby.
  page.errors = page.errors.filter((error) => !error.includes(`${cluster.members[3].url}/v2/status`));
});

test("without a leader, the page shows the keys of its member, says that they may be old, and saves nothing", async (context) => {
  await set("/outage/bytes", "\0");
  await set("/outage/key", "old", 600);
  await stopWriting();
  const page = await open(context, "keys/outage/key");
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByRole("textbox", { name: "Value" }).fill("new");
  const lost = cluster.members.slice(1, 3);
  for (const { process } of lost) process.kill("SIGKILL");
  await page.getByText("The page may show old keys.").waitFor();
  await page.getByRole("button", { name: "Save" }).click();

  const late = await open(context, "keys/outage/bytes");
  await late.getByText("00000000  00").waitFor();
  await row(late, "/outage/key").getByText("old").waitFor();
  await late.getByLabel("Go to a key").fill("/outage/k");
  await late.locator("option[value='/outage/key']").waitFor({ state: "attached" });
  await late.getByRole("link", { name: "Services" }).click();
  await late.locator("[data-key='/outage/key']").waitFor();
  await late.getByText("The page may show old keys.").waitFor();

  const refusal = await page.getByRole("dialog").getByRole("alert").textContent();
  assert.match(refusal, /Nothing was saved/);
  assert.doesNotMatch(refusal, /Raft Internal Error/);
  context.diagnostic(refusal);
  await Promise.all(lost.map((member) => cluster.restart(member)));
  await late.getByText("The page may show old keys.").waitFor({ state: "detached" });
  assert.equal((await cluster.keys("GET", "/outage/key")).node.value, "old");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("article").locator("pre").getByText("new").waitFor();
});
