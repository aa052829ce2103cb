// The view of the v3 API: flat keys, leases and the history.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { escapeBytes, percentEncode, unescapeBytes } from "../../src/frontend/admin/web/page/v3/bytes.js";
import { accessibilityProblems, openForTest, startBrowser } from "./browser.js";
import { Cluster, until } from "./cluster.js";

let browser;

before(async () => {
  browser = await startBrowser();
});

after(() => browser?.close());

/** Starts a member that serves v3. Keys and values are strings with one character for each byte. */
async function startMember(context, flags) {
  const cluster = await Cluster.start(1, flags);
  context.after(() => cluster.stop());
  const [{ url }] = cluster.members;
  const call = cluster.call.bind(cluster);
  const put = (keys, value = "v", lease = 0) =>
    call("kv/txn", { success: keys.map((key) => ({ request_put: { key: btoa(key), value: btoa(value), lease } })) });
  return { cluster, url, call, put };
}

const open = (context, url) => openForTest(context, browser, url);

/** Waits until the first column has exactly these texts. */
async function expectRows(page, expected) {
  const rows = () => page.locator("tbody th").allTextContents();
  await until(async () => JSON.stringify(await rows()) === JSON.stringify(expected)).catch(() => {});
  assert.deepEqual(await rows(), expected);
}

async function expectNumber(page, name, value) {
  await page.locator(".numbers div").filter({ has: page.getByText(name, { exact: true }) }).locator("dd").getByText(value).waitFor();
}

const follow = (page, name) => page.getByRole("link", { name }).click();
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();
const numbered = (prefix, length) => Array.from({ length }, (_, number) => prefix + String(number).padStart(3, "0"));

test("the text of a key is printable, and leads back to its bytes", () => {
  for (const [bytes, text] of [
    ["caf\xc3\xa9 \xf0\x9f\x94\x91", "café 🔑"],
    ["\xff\\xff\0\n", String.raw`\xff\\xff\u{0}\n`],
    ["\xc0\xaf\xed\xa0\x80\xe2\x82", String.raw`\xc0\xaf\xed\xa0\x80\xe2\x82`],
    ["\xef\xbb\xbf\xe2\x80\xae\xc2\xa0 ", String.raw`\u{feff}\u{202e}\u{a0}\u{20}`],
  ]) {
    assert.equal(escapeBytes(bytes), text);
    assert.equal(unescapeBytes(text), bytes);
  }
  for (let number = 0; number < 0x10000; number++) {
    const bytes = String.fromCharCode(number >> 8, number & 0xff);
    assert.equal(unescapeBytes(escapeBytes(bytes)), bytes);
  }
  assert.equal(unescapeBytes(String.raw`\q\u{110000}\x`), String.raw`\q\u{110000}\x`);
});

test("flat keys of any bytes are shown as text, and follow changes", async (context) => {
  const { cluster, url, call, put } = await startMember(context);
  const page = await open(context, `${url}/#/v3`);
  await page.getByText("There are no such keys.").waitFor();
  await put(["/file", "/file/below", "<img src=x onerror=alert(1)>"], "<b>bold</b>");
  await put(["\0", "a&b=+;%\n\xe2\x80\xae", "\xff\xfe"], "\xff\0a");
  await cluster.keys("PUT", "/_hidden", { value: "v" });
  const flat = ["\\u{0}", "/file/below", "<img src=x onerror=alert(1)>", "a&b=+;%\\n\\u{202e}", "\\xff\\xfe"];
  await expectRows(page, flat);
  assert.equal(await page.locator("main b, main img").count(), 0);

  await follow(page, "All keys");
  await expectRows(page, flat.toSpliced(1, 0, "/file"));
  await page.getByRole("navigation", { name: "Views" }).getByRole("link", { name: "Keys" }).click();
  await follow(page, "5 keys only in v3");
  await page.getByLabel("Prefix").fill("a&b=+;%\\n");
  await expectRows(page, [flat[3]]);
  await page.getByLabel("Prefix").fill("\\xff");
  await expectRows(page, [flat[4]]);
  await press(page, flat[4]);
  await page.getByRole("article").getByText("00000000  ff 00 61").waitFor();
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    assert.deepEqual(await accessibilityProblems(page), [], colorScheme);
  }
  await call("kv/deleterange", { key: btoa("\xff\xfe") });
  await page.getByText("This key is no longer in the list.").waitFor();
});

test("pages contain each key once, also if keys are longer than a URL", async (context) => {
  const { url, put } = await startMember(context);
  const [short, long] = [numbered("a", 70), numbered("b".repeat(2000), 40)];
  await put([...short, ...long]);
  await put(["c".repeat(200_000)], "x".repeat(100_000));
  const cut = (letter, length) => Array(length).fill(`${letter.repeat(1024)}…`);
  const page = await open(context, `${url}/#/v3/flat`);
  await expectRows(page, short.slice(0, 50));
  await press(page, "Next");
  await expectRows(page, [...short.slice(50), ...cut("b", 30)]);
  await press(page, "Next");
  await expectRows(page, [...cut("b", 10), ...cut("c", 1)]);
  assert(await page.getByRole("button", { name: "Next" }).isDisabled());
  await page.locator("tbody button").nth(2).click();
  await page.getByRole("heading", { name: long[32] }).waitFor();
  await page.locator("tbody button").last().click();
  await page.getByText("These are the first 65,536 of 100,000 bytes.").waitFor();
  await press(page, "Previous");
  await expectRows(page, [...short.slice(50), ...cut("b", 30)]);

  for (const query of ["keys?skip=-1", "keys?flat=yes", "keys?prefix=%zz", `keys?from=${"b".repeat(1025)}`, "leases?from=g", "leases?prefix=a"]) {
    assert.equal((await fetch(`${url}/debug/v3/${query}`)).status, 400, query);
  }
});

test("leases are shown with their time and keys until they end", async (context) => {
  const { url, call, put } = await startMember(context);
  const page = await open(context, `${url}/#/v3/leases`);
  await page.getByText("There are no leases.").waitFor();
  const ids = Array.from({ length: 50 }, (_, at) => at + 1);
  await Promise.all([-26, ...ids].map((ID) => call("lease/grant", { ID, TTL: 7200 })));
  const keys = ["/in/the/tree", ...numbered("lock", 59)];
  await put(keys, "v", -26);
  await put(["other"], "v", 1);
  const shown = ["-00000000000001a", ...ids.map((id) => id.toString(16).padStart(16, "0"))];
  await expectRows(page, shown.slice(0, 50));
  await page.getByRole("row", { name: /1a 2 h 1 h 5\d min \/in\/the\/tree lock000 lock001 and 57 more$/ }).waitFor();
  assert.deepEqual(await accessibilityProblems(page), []);
  await press(page, "Next");
  await expectRows(page, shown.slice(50));
  await press(page, "Previous");
  await follow(page, "and 57 more");
  await expectRows(page, keys.slice(0, 50));
  await press(page, "Next");
  await expectRows(page, keys.slice(50));
  await call("lease/revoke", { ID: -26 });
  await page.getByText("This lease has ended or never existed.").waitFor();
});

test("the history ends at a compaction, or where the member has dropped it", async (context) => {
  const { url, call, put } = await startMember(context, ["-v3-history-bytes", "1048576"]);
  for (let count = 0; count < 5; count++) await put(["key"]);
  const revision = Number((await call("kv/range", { key: btoa("key") })).header.revision);
  const page = await open(context, `${url}/#/v3`);
  await expectNumber(page, "Revision", new RegExp(`^${revision}$`));
  await expectNumber(page, "Last compaction", "none");
  await call("kv/compaction", { revision: revision - 2 });
  await expectNumber(page, "Last compaction", `at ${revision - 2}`);
  await expectNumber(page, "History", /^3 revisions, [1-9]/);

  for (let count = 0; count < 5; count++) await put(["key"], "x".repeat(400_000));
  await expectNumber(page, "Revision", new RegExp(`^${revision + 5}$`));
  const oldest = Number(await page.locator("dt:text-is('Oldest revision') + dd").textContent());
  assert(oldest > revision, `${oldest}`);
  await call("kv/range", { key: btoa("key"), revision: oldest });
  await assert.rejects(call("kv/range", { key: btoa("key"), revision: oldest - 1 }), /compacted/);
});

test("a user sees only the keys and leases that it may read", async (context) => {
  const { url, call, put } = await startMember(context);
  for (const ID of [1, 2]) await call("lease/grant", { ID, TTL: 7200 });
  await put(["app/a", "one"], "v", 1);
  await put(["app/b", "secret"], "v", 2);
  await put(["/secret", "app", "app0", "one\0", "write/secret"]);
  await call("auth/role/add", { name: "app" });
  for (const [permType, key, end] of [["READ", "app/", "app0"], ["READ", "one", ""], ["WRITE", "write/", "write0"]]) {
    await call("auth/role/grant", { name: "app", perm: { permType, key: btoa(key), range_end: btoa(end) } });
  }
  for (const name of ["root", "app"]) {
    await call("auth/user/add", { name, password: "correct_horse" });
    await call("auth/user/grant", { user: name, role: name });
  }
  await call("auth/enable");

  const list = (query, login) => fetch(`${url}/debug/v3/${query}`, { headers: login ? { Authorization: `Basic ${btoa(login)}` } : {} });
  for (const query of ["keys", "leases"]) {
    for (const login of [null, "app:wrong"]) assert.equal((await list(query, login)).status, 401);
  }
  const keys = async (query, user) => (await (await list(`keys?${query}`, `${user}:correct_horse`)).json()).items.map(({ key }) => atob(key));
  assert.equal((await keys("", "root")).length, 9);
  assert.deepEqual(await keys("lease=2", "app"), ["app/b"]);
  for (const query of ["prefix=secret", "from=secret&detail=true", `from=${percentEncode("one\0")}`]) {
    assert.deepEqual(await keys(query, "app"), [], query);
  }

  const page = await open(context, `${url}/#/v3/flat`);
  await page.getByLabel("User").fill("app");
  await page.getByLabel("Password").fill("correct_horse");
  await press(page, "Log in");
  await expectRows(page, ["app/a", "app/b", "one"]);
  await follow(page, "0000000000000002");
  await page.getByText("it has keys that this user may not read").waitFor();
  await follow(page, "Leases");
  await expectRows(page, ["0000000000000001"]);
  await follow(page, "All keys");
  await expectRows(page, ["app/a", "app/b", "one"]);
  const { token } = await call("auth/authenticate", { name: "root", password: "correct_horse" });
  await call("auth/role/revoke", { role: "app", key: btoa("one") }, { Authorization: token });
  await expectRows(page, ["app/a", "app/b"]);
});

test("without v2, the page shows all keys through v3", async (context) => {
  const { url, put } = await startMember(context, ["--enable-v2=false"]);
  await put(["/registry/pods/a", "flat"]);
  const page = await open(context, `${url}/#/keys`);
  await follow(page, "Show the keys through v3");
  await expectRows(page, ["/registry/pods/a", "flat"]);
  const views = page.getByRole("navigation", { name: "Views" }).getByRole("link");
  assert.deepEqual(await views.allTextContents(), ["Cluster", "v3", "Help"]);
});

test("the page shows v3 while a founder is missing, and otherwise says why there is none", async (context) => {
  const cluster = await Cluster.start(3, [], { running: 2 });
  context.after(() => cluster.stop());
  const [{ url }, , late] = cluster.members;
  const page = await open(context, `${url}/#/v3`);
  await page.getByText("There are no such keys.").waitFor();
  await cluster.restart(late);

  // These states would need another program and an etcd.
  const texts = { notCompiled: "without the cargo feature", migrating: "after the cut-over" };
  for (const [state, text] of Object.entries(texts)) {
    const status = await (await fetch(`${url}/v2/status`)).json();
    await page.route(`${url}/v2/status?caller=true`, (route) => route.fulfill({ json: { ...status, v3: { ...status.v3, state } } }));
    await page.getByText(text).waitFor();
  }
  // The policy of the page is older than the address of the late member. The page then asks through its own member.
  await until(() => page.errors.some((error) => error.includes("Refused to connect")));
  page.errors = page.errors.filter((error) => !error.includes(`${late.url}/v2/status`));
});
