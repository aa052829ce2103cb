// The history of a key, and the largest prefixes with their quotas.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { dirname, resolve } from "node:path";
import { after, afterEach, before, test } from "node:test";
import { accessibilityProblems, openPage, startBrowser } from "./browser.js";
import { Cluster, PROGRAM, keepWriting, until } from "./cluster.js";

let browser, cluster, url, page;

before(async () => {
  [browser, cluster] = await Promise.all([startBrowser(), Cluster.start(1)]);
  [{ url }] = cluster.members;
  await until(async () => (await fetch(`${url}/debug/v3/keys`)).ok);
  page = await openPage(browser, url);
});

afterEach(() => assert.deepEqual(page.errors, []));
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const call = (path, body) => cluster.call(path, body);

/** Keys and values are strings with one character for each byte. Returns the revision. */
const put = async (key, value) => (await call("kv/put", { key: btoa(key), value: btoa(value) })).header.revision;
const follow = (name) => page.getByRole("link", { name, exact: true }).first().click();
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const change = (revision) => page.getByRole("article").filter({ hasText: `at revision ${revision} ` });
const rows = (name) => page.getByRole("table", { name }).locator("tbody tr > *");

async function choose(name, text) {
  await page.getByRole("searchbox", { name, exact: true }).fill(text);
  await press("Show");
}

/** A new route replaces the form a moment after the click, and drops what was typed into the old one. */
async function chooseFirstKey(text) {
  await page.getByText("Type the whole name of a key").waitFor();
  await choose("Key", text);
}

async function expectTexts(locator, expected) {
  await until(async () => JSON.stringify(await locator.allTextContents()) === JSON.stringify(expected)).catch(() => {});
  assert.deepEqual(await locator.allTextContents(), expected);
}

async function expectUsable() {
  for (const [colorScheme, width] of [["dark", 360], ["light", 1280]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 720 });
    assert.deepEqual(await accessibilityProblems(page), [], colorScheme);
    assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `wider than ${width}`);
  }
}

test("the history shows the differences between the values of a key, as far as it reaches", async () => {
  const key = "/caf\xc3\xa9";
  const long = (port) => JSON.stringify({ port, a: 1, b: 2, text: "x ".repeat(10_000) });
  const changes = [
    ["", "The new value is empty."],
    ["a\nb\nc", "The old value is empty.", "+ a", "+ b", "+ c"],
    ["<b>x</b>\nb\n\xe2\x80\xae", "- a", "+ <b>x</b>", "  b", "- c", "+ \\u{202e}"],
    ["\xff\0", "The new value is binary.", "- <b>x</b>", "- b", "- \\u{202e}"],
    ["\xff\0", "Both values are binary. The value is the same."],
    [long(1)],
    [long(2), "Values are cut after 16 KiB.", "  {", '-   "port": 1,', '+   "port": 2,', '    "a": 1,', '    "b": 2,', "⋯ 1 equal line"],
    [`${long(2)} `, "The first 16 KiB are the same. The rest is not compared."],
    ["[1,2,3,4]"],
    ["[1,2,3,5]", "⋯ 2 equal lines", "    2,", "    3,", "-   4", "+   5", "  ]"],
    ["[1, 2,3,5]", "- [1,2,3,5]", "+ [1, 2,3,5]"],
  ];
  const revisions = [];
  for (const [value] of changes) revisions.push(await put(key, value));
  await page.goto(`${url}/#/keys/café`);
  await follow("History of this key");
  for (const [at, [, ...expected]] of [...changes.entries()].reverse()) {
    if (at === 0) {
      await expectUsable();
      await press("Older");
    }
    if (expected.length > 0) await expectTexts(change(revisions[at]).locator(".note, .diff span"), expected);
  }
  await page.getByRole("heading", { name: `Created at revision ${revisions[0]}` }).waitFor();
  await call("kv/compaction", { revision: revisions[9] });
  await press("Newer");
  await page.getByText(`The history reaches back to revision ${revisions[9]}.`).waitFor();
  assert.equal(await page.getByRole("article").count(), 1);
});

test("the command of the page brings a deleted key back", async () => {
  const env = { PATH: `${dirname(resolve(PROGRAM))}:${process.env.PATH}`, HOME: cluster.dir, TMPDIR: cluster.dir };
  for (const [key, text] of [["-a 'b' $(c)#%41", "-a 'b' $(c)#%41"], ["\xc3\xa9'\n\\", String.raw`é'\n\\`]]) {
    await put(key, "old");
    const { revision } = (await call("kv/deleterange", { key: btoa(key) })).header;
    await page.goto(`${url}/#/v3/history`);
    await chooseFirstKey(text);
    await change(revision).getByRole("heading", { name: "Deleted" }).waitFor();
    const command = await change(revision).locator("dd code").textContent();
    execFileSync("bash", ["-c", command.replace("undo", "undo --yes")], { env, cwd: cluster.dir, stdio: "pipe" });
    await follow(/^All keys/);
    await press(text);
    await follow("History of this key");
    await expectTexts(change(Number(revision) + 1).locator(".diff span"), ["+ old"]);
  }
  await put("\xff", "v");
  await choose("Key", "\\xff");
  await page.getByText("A command cannot name this key.").waitFor();
  assert.equal(await page.locator(".commands").count(), 0);
});

test("the changes of a deleted prefix are listed, and its command reverts one", async () => {
  for (let number = 0; number < 60; number++) await put(`/gone/<b>${number}`, "v");
  const range = { key: btoa("/gone/"), range_end: btoa("/gone0") };
  const { revision } = (await call("kv/deleterange", range)).header;
  await follow("History of a key");
  await chooseFirstKey("/gone/");
  await follow("Show the changes of all keys that begin with this name");
  const newest = page.locator("table.changes tbody tr:first-child > :not([data-label=Time])");
  await expectTexts(newest, [revision, "–", "delete", "60", "/gone/<b>0"]);
  await expectUsable();
  await press("Older");
  await expectTexts(newest, [`${revision - 50}`, "–", "create", "1", "/gone/<b>10"]);
  const command = await page.getByText(/^quorate undo --endpoints/).textContent();
  execFileSync("/bin/sh", ["-c", command.replace("REVISION", `${revision} --yes`)], { env: { PATH: dirname(resolve(PROGRAM)) } });
  assert.equal((await call("kv/deleterange", range)).deleted, "60");
});

const keepBusy = () => keepWriting(100, (round) => cluster.keys("PUT", "/counted/busy", { value: round }));

test("the history tells an expiry from a deletion", async (context) => {
  context.after(keepBusy());
  await cluster.keys("PUT", "/short", { value: "v", ttl: 1 });
  await page.goto(`${url}/#/v3/history//short`);
  await page.getByRole("heading", { name: "Expired at revision" }).waitFor();
});

test("directories do not count as keys, except for a quota", async (context) => {
  context.after(keepBusy());
  const total = () => page.locator("dt:text-is('Keys') + dd");
  for (let number = 0; number < 5; number++) await cluster.keys("PUT", `/counted/x/${number}/k`, { value: "v" });
  await page.goto(`${url}/#/v3/prefixes//counted/`);
  await expectTexts(rows("Largest prefixes").nth(2), ["5"]);
  execFileSync(PROGRAM, ["limit", "--endpoints", url, "--prefix", "/counted/x/", "--keys", "20"], { stdio: "pipe" });
  await page.getByRole("table", { name: "Quotas" }).getByRole("row", { name: / 5 10 of 20 with directories and hidden keys .*50 % used/ }).waitFor();
  execFileSync(PROGRAM, ["limit", "--endpoints", url, "--prefix", "/counted/x/", "--remove"], { stdio: "pipe" });

  await follow("Cluster");
  await expectTexts(total(), [(await call("kv/range", { key: btoa("\0"), range_end: btoa("\0"), count_only: true })).count]);
  await follow("v3");
});

test("the list of prefixes does not reveal hidden names or discovery tokens", async () => {
  for (const key of ["/h/_secret/dir/k", "/_etcd/registry/token/k"]) await cluster.keys("PUT", key, { value: "v" });
  const list = async (prefix) => (await (await fetch(`${url}/debug/v3/prefixes?prefix=${prefix}`)).json()).items.map((item) => atob(item.prefix));
  assert.deepEqual(await list("/h/_secret/"), ["/h/_secret/dir/"]);
  for (const prefix of ["/h/", "/h/_", "/h/_s", "/_etcd/registry/"]) assert.deepEqual(await list(prefix), [], prefix);
});

test("prefixes are shown level by level with their quotas, and a user sees only its own", async () => {
  for (const [key, size] of [["t/a/<i>/k", 991], ["t/a/x/k", 93], ["t/b/k", 5000]]) await put(key, "v".repeat(size));
  for (const limit of [["t/a/", "--keys", "2"], ["t/b/", "--bytes", "10240"]]) {
    execFileSync(PROGRAM, ["limit", "--endpoints", url, "--prefix", ...limit], { stdio: "pipe" });
  }
  const [a, b] = [["t/a/", "1.1 KiB", "2 of 2", "100 % used"], ["t/b/", "4.9 KiB of 10 KiB", "1", "48 % used"]];
  const belowA = ["t/a/<i>/", "1000 B", "1", "–", "t/a/x/", "100 B", "1", "–"];
  await follow("Prefixes and quotas");
  await follow("t/");
  await expectTexts(rows("Largest prefixes"), [...b, ...a]);
  await expectTexts(rows("Quotas"), [...a, ...b]);
  await expectUsable();
  await follow("t/a/");
  await expectTexts(rows("Largest prefixes"), belowA);

  await call("auth/role/add", { name: "a" });
  await call("auth/role/grant", { name: "a", perm: { permType: "READ", key: btoa("t/a/"), range_end: btoa("t/a0") } });
  for (const name of ["root", "a"]) {
    await call("auth/user/add", { name, password: "correct_horse" });
    await call("auth/user/grant", { user: name, role: name });
  }
  await call("auth/enable");
  for (const list of ["history?key=t/a/x/k", "prefixes"]) assert.equal((await fetch(`${url}/debug/v3/${list}`)).status, 401);
  await page.reload();
  await page.getByLabel("User").fill("a");
  await page.getByLabel("Password").fill("correct_horse");
  await press("Log in");
  await expectTexts(rows("Largest prefixes"), belowA);
  await follow("t/");
  await expectTexts(rows("Largest prefixes"), a);
  await expectTexts(rows("Quotas"), a);
  await follow("History of a key");
  await chooseFirstKey("t/b/k");
  await page.getByText("or this user may not read it").waitFor();
  await choose("Key", "t/a/x/k");
  await expectTexts(page.locator(".diff span"), [`+ ${"v".repeat(93)}`]);
  await follow("Changes");
  await page.locator("table.changes").waitFor();
  const keys = await page.locator("table.changes td.bytes").allTextContents();
  assert(keys.every((key) => key.startsWith("t/a/")), `${keys}`);
});
