// The dialogs that change keys, while other clients write.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, afterEach, before, test } from "node:test";
import { accessibilityProblems, openPage, startBrowser } from "./browser.js";
import { Cluster, keepWriting, until } from "./cluster.js";

let browser, cluster, page, stopWriting;

before(async () => {
  [browser, cluster] = await Promise.all([startBrowser(), Cluster.start(3, ["-web-editing"])]);
  stopWriting = keepWriting(100, (round) => cluster.keys("PUT", "/busy", { value: round }));
  page = await openPage(browser, `${cluster.members[1].url}/#/keys`);
});

afterEach(async () => {
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await page.keyboard.press("Escape");
  assert.deepEqual(page.errors, []);
});

after(async () => {
  await stopWriting?.();
  await Promise.all([browser?.close(), cluster?.stop()]);
});

const set = (key, value, ttl = "") => cluster.keys("PUT", key, { value, ttl });
const refresh = (key, ttl) => cluster.keys("PUT", key, { ttl, refresh: true, prevExist: true });
const get = async (key) => (await cluster.keys("GET", key)).node;
const base64 = (text) => Buffer.from(text).toString("base64");
const put = (key, value, lease) => cluster.call("kv/put", { key: base64(key), value: base64(value), lease });
const grant = async () => (await cluster.call("lease/grant", { TTL: 600 })).ID;
const press = (name) => page.getByRole("dialog").getByRole("button", { name }).click();
const field = () => page.getByRole("textbox", { name: "Value" });
const closed = () => page.getByRole("dialog").waitFor({ state: "detached" });

async function openDialog(key, button = "Edit") {
  await page.evaluate((key) => { location.hash = `#/keys${key}`; }, key);
  await page.getByRole("heading", { name: key, exact: true }).waitFor();
  await page.getByRole("button", { name: button }).click();
}

async function type(key, value) {
  await openDialog(key);
  await field().fill(value);
}

async function save() {
  await press("Save");
  await closed();
}

async function expectConflict(text) {
  await press("Save");
  await page.getByRole("alert").filter({ hasText: `Somebody else has ${text}` }).waitFor();
  await press("Cancel");
}

/** Calls `handle` for the next write of the page. */
async function interceptWrite(handle) {
  let isDone = false;
  await page.route(/\/v2\/keys\/|\/v3\/kv\//, (route) => {
    if (isDone || route.request().method() === "GET") return route.continue();
    isDone = true;
    return handle(route);
  });
}

test("another client's change of the TTL or the lease is a conflict", async () => {
  const [lease, other] = [await grant(), await grant()];
  for (const [key, prepare, change, text] of [
    ["/permanent", (key) => set(key, "old", 60), (key) => set(key, "old"), "time to live"],
    ["/raised", (key) => set(key, "old", 60), (key) => set(key, "old", 86_400), "time to live"],
    ["/refreshed", (key) => set(key, "old", 600), (key) => refresh(key, 601), "time to live"],
    ["/expiring", (key) => set(key, "old"), (key) => set(key, "old", 600), "time to live"],
    ["/moved", (key) => put(key, "old", lease), (key) => put(key, "old", other), "lease"],
  ]) {
    await prepare(key);
    await type(key, "new");
    await change(key);
    const { modifiedIndex } = await get(key);
    await expectConflict(`changed this key's ${text}`);
    assert.equal((await get(key)).modifiedIndex, modifiedIndex, key);
  }
});

test("a heartbeat is no conflict, and the key keeps its TTL", async () => {
  for (const [key, ttl, beat] of [["/beat/refresh", 60, refresh], ["/beat/set", 3600, (key, ttl) => set(key, "old", ttl)]]) {
    await set(key, "old", ttl);
    await type(key, "new");
    await beat(key, ttl);
    // Another one comes between the page's read and its write.
    let expiration;
    await interceptWrite(async (route) => {
      ({ expiration } = (await beat(key, ttl)).node);
      await route.continue();
    });
    await save();
    const saved = await get(key);
    assert.equal(saved.value, "new");
    assert(saved.ttl > ttl - 60 && saved.ttl <= ttl, `${saved.ttl} s are left until ${expiration}`);

    // The first save has not changed what a heartbeat is.
    await type(key, "newer");
    await refresh(key, ttl);
    await save();
    assert.equal((await get(key)).value, "newer");
  }
});

test("a key that has outlived its first TTL keeps the present one", async () => {
  await set("/outlived", "old", 3);
  await page.evaluate(() => { location.hash = "#/keys/outlived"; });
  const stop = keepWriting(200, () => refresh("/outlived", 3));
  await page.getByRole("article").getByText("Expires in").waitFor();
  await stop();
  await refresh("/outlived", 3600);
  await type("/outlived", "new");
  await save();
  const { value, ttl } = await get("/outlived");
  assert(value === "new" && ttl > 3400, `${value} ${ttl}`);
});

test("the user can change or remove the TTL, and an untouched key is not written", async () => {
  const { modifiedIndex } = (await set("/ttl", "a\r\nb\n", 600)).node;
  await openDialog("/ttl");
  await field().waitFor();
  assert.deepEqual(await accessibilityProblems(page), []);
  await save();
  assert.equal((await get("/ttl")).modifiedIndex, modifiedIndex);
  for (const [text, isRight] of [["1e4", (ttl) => ttl > 9000], ["", (ttl) => ttl === undefined]]) {
    await openDialog("/ttl");
    await page.getByLabel("Time to live").fill(text);
    await save();
    const { value, ttl } = await get("/ttl");
    assert(value === "a\r\nb\n" && isRight(ttl), `${value} ${ttl}`);
  }
});

test("typing the TTL that the dialog shows sets it again", async () => {
  await set("/again", "old", 600);
  await openDialog("/again");
  const shown = await page.getByLabel("Time to live").inputValue();
  await until(async () => (await get("/again")).ttl < shown - 1);
  const { expiration } = await get("/again");
  await page.getByLabel("Time to live").fill(shown);
  await save();
  const gained = Date.parse((await get("/again")).expiration) - Date.parse(expiration);
  assert(gained > 500, `${gained} ms`);
});

test("the value has the focus as soon as it appears, so it cannot take it from another field later", async () => {
  await set("/focus", "old");
  await page.evaluate(() => {
    window.firstFocus = new Promise((resolve) => new MutationObserver((_, observer) => {
      if (!document.querySelector("dialog textarea")) return;
      observer.disconnect();
      resolve(document.activeElement.name);
    }).observe(document.body, { childList: true, subtree: true }));
  });
  await openDialog("/focus");
  assert.equal(await page.evaluate(() => window.firstFocus), "value");
});

test("a key stays on its lease", async () => {
  const ID = await grant();
  await set("/leased/_hidden", "old");
  const keys = ["/leased/_hidden", "/leased/key"];
  for (const key of keys) {
    await put(key, "old", ID);
    await type(key, "né");
    await cluster.call("lease/keepalive", { ID });
    await save();
    assert.equal((await get(key)).value, "né");
  }
  await cluster.call("lease/revoke", { ID });
  for (const key of keys) assert.equal(await get(key), undefined);
});

test("without the JSON gateway, a key keeps its TTL, and one with a lease is not saved", async () => {
  await set("/plain/ttl", "old", 600);
  await put("/plain/leased", "old", await grant());
  const member = cluster.members[1];
  const restart = async (...flags) => {
    member.process.kill();
    await once(member.process, "exit");
    await cluster.restart(member, ...flags);
    await page.reload();
  };
  await restart("-enable-grpc-gateway=false");
  await type("/plain/ttl", "new");
  await save();
  const { value, ttl } = await get("/plain/ttl");
  assert(value === "new" && ttl > 400 && ttl <= 600, `${value} ${ttl}`);
  await type("/plain/leased", "new");
  await press("Save");
  await page.getByRole("alert").getByText("to keep this key on its lease").waitFor();
  assert.equal((await get("/plain/leased")).value, "old");
  await restart();
});

test("the bytes that the user has not touched stay", async () => {
  await set("/ends", "a\r\nb\nc\rd %41+&;=");
  await openDialog("/ends");
  await field().press("Control+End");
  await field().pressSequentially("!");
  await save();
  assert.equal((await get("/ends")).value, "a\r\nb\nc\rd %41+&;=!");

  const large = `${"ж".repeat(999)}\n`.repeat(300);
  await put("/large", large);
  await openDialog("/large");
  await field().press("Control+End");
  await field().pressSequentially("!");
  await save();
  assert((await get("/large")).value === `${large}!`);
});

test("lines keep their ends, and a new line ends like the one before it", async () => {
  const withLineEnds = (...texts) => page.evaluate(async (texts) => (await import("/web/keys/line_ends.js")).withLineEnds(...texts), texts);
  const long = Array.from({ length: 2000 }, (_, at) => `${at}${at % 3 ? "\n" : "\r\n"}`).join("");
  for (const [stored, typed, expected] of [
    ["a\r\nb\nc\rd", "A\nb\nc\nD", "A\r\nb\nc\rD"],
    ["a\r\nb\nc\rd", "A\nB\nC\nd\n", "A\r\nB\nC\rd\r"],
    ["a\r\nb\nc\rd", "b\nnew\nc\nd", "b\nnew\nc\rd"],
    ["a\r\nb\r\n", "new\na\nb\nc\n", "new\r\na\r\nb\r\nc\r\n"],
    ["", "a\nb", "a\nb"],
    ["a\r\n", "", ""],
    [`${long}end`, `new\n${long.replaceAll("\r", "")}END`, `new\r\n${long}END`],
  ]) assert.equal(await withLineEnds(stored, typed), expected);
});

test("without a response, the page finds out whether it has saved", async () => {
  const applied = (then) => async (route) => {
    await route.fetch();
    await then?.();
    await route.abort();
  };
  for (const [key, ttl, handle, value, version] of [
    ["/lost/response", "", applied(), "new", "2"],
    ["/lost/request", 600, (route) => route.abort(), "new", "2"],
    ["/lost/overwritten", 600, applied(() => set("/lost/overwritten", "later")), "later", "3"],
  ]) {
    await set(key, "old", ttl);
    await type(key, "new");
    await interceptWrite(handle);
    await save();
    const [pair] = (await cluster.call("kv/range", { key: btoa(key) })).kvs;
    assert.deepEqual([atob(pair.value), pair.version], [value, version], key);
  }

  await type("/lost/response", "mine");
  await interceptWrite(async (route) => {
    await set("/lost/response", "theirs");
    await route.abort();
  });
  await expectConflict("changed this key in the meantime");

  await openDialog("/lost/request", "Delete");
  await refresh("/lost/request", 600);
  await interceptWrite(applied());
  await press("Delete");
  await closed();
  assert.equal(await get("/lost/request"), undefined);
});

test("a new key needs no leading slash, and replaces no other", async () => {
  for (const isFirst of [true, false]) {
    await page.getByRole("button", { name: "New key" }).click();
    await page.getByRole("dialog").getByLabel("Key").fill("fresh//key");
    await field().fill(`${isFirst}`);
    await press("Save");
    await (isFirst ? closed() : page.getByText("This key exists already.").waitFor());
  }
  assert.equal((await get("/fresh/key")).value, "true");
});

test("a save that waits for a quorum ends when the quorum is back", async () => {
  await set("/waiting", "old");
  await type("/waiting", "new");
  await stopWriting();
  const others = [cluster.members[0], cluster.members[2]];
  await interceptWrite((route) => {
    for (const { process } of others) process.kill("SIGSTOP");
    return route.continue();
  });
  await press("Save");
  try {
    await page.getByText("The cluster has not confirmed the change").waitFor();
    assert.equal(await page.getByText("Nothing was saved").count(), 0);
  } finally {
    for (const { process } of others) process.kill("SIGCONT");
  }
  await closed();
  await until(async () => (await cluster.keys("GET", "/waiting")).node?.value === "new");
});
