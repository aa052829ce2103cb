// The web page of a live cluster of three members, in Chromium.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, before, test } from "node:test";
import { accessibilityProblems, openPage, startBrowser } from "./browser.js";
import { Cluster, until } from "./cluster.js";

let browser;
let cluster;

before(async () => {
  [browser, cluster] = await Promise.all([startBrowser(), Cluster.start(3, ["-web-editing"])]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

/**
 * Tries something that must happen within a time, up to five times: other programs may keep the
 * processors of the machine busy.
 */
async function retry(attempt) {
  for (let left = 4; ; left--) {
    try {
      return await attempt();
    } catch (error) {
      if (left === 0) throw error;
    }
  }
}

/** The state in the row of a member. */
function stateOf(page, member) {
  return page.locator(`[data-member=${member.name}] .state`);
}

test("the page says how many failures the cluster survives", async () => {
  const page = await openPage(browser, cluster.members[0].url);
  const number = page.locator(".numbers div").filter({ hasText: "Failures it survives" }).locator("dd");
  await number.getByText("1", { exact: true }).waitFor();
  assert.deepEqual(page.errors, []);
  await page.context().close();
});

test("the page asks members without a client port through its own member", async () => {
  const { url } = cluster.members[0];
  const page = await openPage(browser, "about:blank");
  await page.route("**/v2/status*", async (route) => {
    if (!route.request().url().startsWith(url)) return route.abort();
    const status = await (await route.fetch()).json();
    return route.fulfill({ json: { ...status, members: status.members.map((member) => ({ ...member, clientURLs: [] })) } });
  });
  await page.goto(url);
  await page.getByRole("heading", { name: "All 3 members are healthy." }).waitFor();
  assert.deepEqual(page.errors, []);
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await page.context().close();
});

test("a key that is set elsewhere appears without a reload", async () => {
  await cluster.keys("PUT", "/services/web/a", { value: "10.0.0.1:80" });
  const page = await openPage(browser, `${cluster.members[0].url}/#/keys/services/web`);
  const row = (name) => page.getByRole("treeitem").filter({ hasText: name });
  await row("10.0.0.1:80").waitFor();
  await cluster.keys("PUT", "/services/web/b", { value: "10.0.0.2:80", ttl: 100 });
  await row("10.0.0.2:80").getByText(/^1 min/).waitFor();
  await cluster.keys("DELETE", "/services/web/a");
  await row("10.0.0.1:80").waitFor({ state: "detached" });
  assert.deepEqual(page.errors, []);
  await page.context().close();
});

test("values are text, never HTML", async () => {
  const script = "<script>alert(1)</script><img src=x onerror=alert(2)>";
  await cluster.keys("PUT", `/${encodeURIComponent("<b>bold")}`, { value: script });
  for (const view of ["keys/%3Cb%3Ebold", "events"]) {
    const page = await openPage(browser, `${cluster.members[0].url}/#/${view}`);
    await page.getByText(script).first().waitFor();
    assert.equal(await page.locator("main b, main img, main script").count(), 0);
    assert.deepEqual(page.errors, []);
    await page.context().close();
  }
});

test("control and direction characters are shown and copied as escapes", async () => {
  const name = "a\x15echo X #'\n\u202e";
  await cluster.keys("PUT", `/${encodeURIComponent(name)}`, { value: "v\u202e\x9b", ttl: 600 });
  const page = await openPage(browser, cluster.members[0].url, { permissions: ["clipboard-read", "clipboard-write"] });
  for (const [view, title] of [["events", "Events"], ["services", "Services"], [`keys/${encodeURIComponent(name)}`, "Keys"]]) {
    await page.evaluate((view) => { location.hash = `#/${view}`; }, view);
    await page.getByRole("heading", { level: 1, name: title }).waitFor();
    await page.getByText(String.raw`/a\u{15}echo X #'\n\u{202e}`).first().waitFor();
    assert.doesNotMatch(await page.locator("main").textContent(), /[\x15\x9b\u202e]/, view);
  }
  assert.equal(await page.locator("pre.value").textContent(), String.raw`v\u{202e}\u{9b}`);
  await page.getByText("Do this in a terminal").click();
  await page.getByRole("button", { name: "Copy: quorate v2 get" }).click();
  await until(() => page.evaluate(() => navigator.clipboard.readText()));
  const copied = await page.evaluate(() => navigator.clipboard.readText());
  assert.match(copied, /^[ -~]+$/);
  assert.equal(execFileSync("bash", ["-c", `quorate() { printf %s "$3"; }; ${copied}`], { encoding: "utf8" }), `/${name}`);
  assert.deepEqual(page.errors, []);
  await page.context().close();
});

test("a link that is followed before the first paint opens its view", async () => {
  const page = await openPage(browser, cluster.members[0].url);
  await page.addInitScript(() => {
    new MutationObserver(() => {
      if (document.querySelector("main") && !location.hash) location.hash = "#/events";
    }).observe(document, { childList: true, subtree: true });
  });
  await page.reload();
  await page.getByRole("heading", { level: 1, name: "Events" }).waitFor();
  await page.context().close();
});

test("a value is shown as JSON, as bytes or as a link", async () => {
  const page = await openPage(browser, cluster.members[0].url);
  const value = page.locator("pre.value");
  for (const [key, body, shown] of [
    ["json", 'value={"id":9007199254740993,"tags":[],"s":"{,"}', '{\n  "id": 9007199254740993,\n  "tags": [],\n  "s": "{,"\n}'],
    ["bytes", "value=%ff%00a", "00000000  ff 00 61"],
    ["link", "value=https://example.com/a?b", "https://example.com/a?b"],
  ]) {
    const headers = { "Content-Type": "application/x-www-form-urlencoded" };
    await fetch(`${cluster.members[0].url}/v2/keys/${key}`, { method: "PUT", body, headers });
    await page.evaluate((key) => { location.hash = `#/keys/${key}`; }, key);
    await page.getByRole("heading", { name: `/${key}` }).waitFor();
    await value.waitFor();
    assert((await value.innerText()).startsWith(shown), await value.innerText());
  }
  assert.equal(await value.getByRole("link").getAttribute("rel"), "noopener noreferrer");
  await page.context().close();
});

test("two people who edit the same key do not lose a change", async () => {
  await cluster.keys("PUT", "/config", { value: "old" });
  const url = `${cluster.members[1].url}/#/keys/config`;
  const [first, second] = await Promise.all([openPage(browser, url), openPage(browser, url)]);
  for (const [page, value] of [[first, "first"], [second, "second"]]) {
    await page.getByRole("button", { name: "Edit" }).click();
    await page.getByRole("textbox", { name: "Value" }).fill(value);
  }
  await first.getByRole("button", { name: "Save" }).click();
  await first.getByRole("dialog").waitFor({ state: "detached" });
  await second.getByRole("button", { name: "Save" }).click();
  await second.getByRole("alert").filter({ hasText: "Somebody else has changed this key" }).waitFor();
  assert.equal((await cluster.keys("GET", "/config")).node.value, "first");
  assert.deepEqual([...first.errors, ...second.errors], []);
  await Promise.all([first.context().close(), second.context().close()]);
});

test("every view can be used with a screen reader, and has enough contrast", async () => {
  await cluster.keys("PUT", "/services/web/1", { value: '{"port": 80}', ttl: 600 });
  const page = await openPage(browser, cluster.members[0].url);
  for (const view of ["cluster", "keys/services/web/1", "events", "services", "help"]) {
    await page.evaluate((view) => { location.hash = `#/${view}`; }, view);
    if (view !== "cluster" && view !== "help") await page.getByText("/services/web/1").first().waitFor();
    for (const colorScheme of ["light", "dark"]) {
      await page.emulateMedia({ colorScheme });
      assert.deepEqual(await accessibilityProblems(page), [], `${view}, ${colorScheme}`);
    }
  }
  await page.context().close();
});

test("only members of the cluster get requests", async () => {
  const page = await openPage(browser, `${cluster.members[0].url}/#/help`);
  const members = cluster.members.map((member) => member.url);
  const origins = new Set();
  page.on("request", (request) => origins.add(new URL(request.url()).origin));
  // The page asks each member at its own time.
  const requests = members.map((url) => page.waitForRequest((request) => request.url().startsWith(`${url}/`)));
  await page.reload();
  for (const name of ["Cluster", "Keys", "Events", "Services", "Help"]) {
    await page.getByRole("navigation").getByRole("link", { name }).click();
    await page.getByRole("heading", { level: 1, name: name === "Cluster" ? "healthy" : name }).waitFor();
  }
  await Promise.all(requests);
  assert.deepEqual([...origins].sort(), members.sort());
  assert.deepEqual(page.errors, []);
  await page.context().close();
});

test("a stopped member is marked within two seconds", async () => {
  const leader = await cluster.leader();
  const [member, other] = cluster.members.filter((member) => member !== leader);
  const page = await openPage(browser, other.url);
  await retry(async () => {
    await stateOf(page, member).getByText("healthy").waitFor();
    member.process.kill("SIGSTOP");
    try {
      await stateOf(page, member).getByText("does not respond").waitFor({ timeout: 2000 });
    } finally {
      member.process.kill("SIGCONT");
    }
  });
  await page.context().close();
});

test("the page of a killed leader shows its successor within two seconds of the election, and continues", async () => {
  await retry(async () => {
    const leader = await cluster.leader();
    const page = await openPage(browser, leader.url);
    await page.getByRole("heading", { name: `${leader.name} has been the leader` }).waitFor();
    leader.process.kill("SIGKILL");
    const others = cluster.members.filter((member) => member !== leader).map((member) => member.name);
    const successor = page.getByRole("heading", { name: new RegExp(`(${others.join("|")}) has been the leader`) });
    try {
      await until(async () => ![leader, undefined].includes(await cluster.leader()));
      await successor.waitFor({ timeout: 2000 });
      await stateOf(page, leader).filter({ hasText: "does not respond" }).waitFor({ timeout: 2000 });
      await page.getByRole("navigation").getByRole("link", { name: "Keys" }).click();
      await cluster.keys("PUT", "/after-the-failover", { value: "1" });
      await page.getByText("after-the-failover").waitFor();
      assert.deepEqual(page.errors, []);
    } finally {
      await cluster.restart(leader);
      await page.context().close();
    }
  });
});
