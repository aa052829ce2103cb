// The web page of a cluster with TLS, users and roles.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { accessibilityProblems, openForTest, startBrowser } from "./browser.js";
import { Cluster, PROGRAM, keepWriting } from "./cluster.js";

const ROOT = { user: "root", password: "correct_horse" };
/** This user may only use one directory. */
const WEB = { user: "web", password: "battery_staple" };
const AS_ROOT = { Authorization: `Basic ${btoa(`${ROOT.user}:${ROOT.password}`)}` };

// The browser and this process do not know the authority of the certificates.
const options = { ignoreHTTPSErrors: true };
process.env.NODE_TLS_REJECT_UNAUTHORIZED = "0";

let browser;
let cluster;
let stopWriting;

before(async () => {
  [browser, cluster] = await Promise.all([startBrowser(), Cluster.start(3, ["-web-editing"], { tls: true })]);
  await fill(cluster);
  await put(cluster, "enable");
  stopWriting = keepWriting(200, (round) => cluster.keys("PUT", "/busy", { value: round }, AS_ROOT));
});

after(async () => {
  await stopWriting?.();
  await browser?.close();
  await cluster?.stop();
});

async function put(cluster, path, body) {
  const response = await fetch(`${cluster.url}/v2/auth/${path}`, { method: "PUT", body: JSON.stringify(body), headers: AS_ROOT });
  assert(response.ok, `${path}: ${await response.text()}`);
}

/** Adds a user with a role of the same name, who may read and write the keys of these patterns. */
async function addUser(cluster, user, ...patterns) {
  await put(cluster, `roles/${user}`, { role: user, permissions: { kv: { read: patterns, write: patterns } } });
  await put(cluster, `users/${user}`, { ...WEB, user, roles: [user] });
  return { ...WEB, user };
}

async function fill(cluster) {
  await cluster.keys("PUT", "/services/web/1", { value: "10.0.0.7:80", ttl: 600 });
  await cluster.keys("PUT", "/services/web/_down/2", { value: '{"reason": "connection refused"}' });
  await cluster.keys("PUT", "/services/db/1", { value: "secret", ttl: 600 });
  await put(cluster, "users/root", ROOT);
  await addUser(cluster, WEB.user, "/services/web/*");
}

async function logIn(page, { user, password }) {
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await page.getByRole("button", { name: "Log in" }).click();
}

const open = (context, view, { url } = cluster.members[1]) => openForTest(context, browser, `${url}/#/${view}`, options);

async function visit(page, name) {
  await page.getByRole("navigation").getByRole("link", { name }).click();
  await page.getByRole("heading", { level: 1, name }).waitFor();
}

async function edit(page, value) {
  await page.getByRole("treeitem").filter({ hasText: "10.0.0." }).click();
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByRole("textbox", { name: "Value" }).fill(value);
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

/** Lets each view remember a key that `web` may not read. */
async function seeSecret(page) {
  await page.getByRole("article").getByText("secret").waitFor();
  for (const view of ["Events", "Services"]) {
    await visit(page, view);
    await page.getByRole("cell", { name: "secret" }).first().waitFor();
  }
}

/** From this call on, no view shows that key, not even for a moment. */
async function expectNoSecret(page, begin) {
  await page.evaluate(() => {
    window.hasLeaked = false;
    new MutationObserver(() => {
      window.hasLeaked ||= /secret|services\/db/.test(document.body.textContent);
    }).observe(document.body, { childList: true, characterData: true, subtree: true });
  });
  await begin?.();
  for (const view of ["Services", "Events", "Keys"]) {
    await visit(page, view);
    assert.equal(await page.evaluate(() => window.hasLeaked), false, view);
    await page.getByText(/10\.0\.0\.\d:80/).first().waitFor();
  }
  assert.equal(await page.evaluate(() => window.hasLeaked), false);
}

test("the page shows nothing without a login, and everything to root", async (context) => {
  const page = await open(context, "keys/services/db/1", cluster.members[0]);
  await logIn(page, { ...ROOT, password: "wrong" });
  await page.getByRole("alert").filter({ hasText: "does not accept this name and password" }).waitFor();
  await logIn(page, ROOT);
  await page.getByRole("article").getByText("secret").waitFor();
  await page.getByRole("navigation").getByRole("link", { name: "Cluster" }).click();
  await page.getByRole("heading", { name: "All 3 members are healthy" }).waitFor();

  await page.goBack();
  await page.getByRole("article").getByText("secret").waitFor();
  await page.getByRole("button", { name: "Log out root" }).click();
  await page.getByRole("heading", { name: "Log in" }).waitFor();
  assert.equal(new URL(page.url()).hash, "#/keys");
});

test("a user with few rights starts in a directory that they may read", async (context) => {
  const page = await open(context, "keys");
  await logIn(page, WEB);
  await edit(page, "10.0.0.8:80");
  assert((await cluster.keys("GET", "/services/web/1", undefined, AS_ROOT)).node.ttl > 0);
  assert.deepEqual(await accessibilityProblems(page), []);

  for (const view of ["Events", "Services"]) {
    await visit(page, view);
    await page.getByRole("cell", { name: "10.0.0.8:80" }).first().waitFor();
  }
  await page.locator("[data-instance='/services/web/2']").getByText("connection refused").waitFor();
  await page.getByText("The history on this page reaches back").waitFor();
  assert.equal(await page.getByText(/secret|no right/).count(), 0);
});

test("a user sees nothing of the one whose login has ended", async (context) => {
  await put(cluster, "users/admin", { user: "admin", password: "first_password", roles: ["root"] });
  const page = await open(context, "keys/services/db/1");
  await logIn(page, { user: "admin", password: "first_password" });
  await seeSecret(page);
  await put(cluster, "users/admin", { user: "admin", password: "second_password" });
  await page.getByRole("heading", { name: "Log in" }).waitFor();
  await expectNoSecret(page, () => logIn(page, WEB));
});

test("each directory has its own memory, and a refusal ends with its cause", async (context) => {
  const user = await addUser(cluster, "two", "/app/*", "/services/web/*");
  await cluster.keys("PUT", "/app/lock", { value: "owner", ttl: 600 }, AS_ROOT);
  const page = await open(context, "services");
  await logIn(page, user);
  await page.locator("[data-instance='/services/web/1']").waitFor();
  await page.getByRole("button", { name: "/app/" }).click();
  await page.locator("[data-key='/app/lock']").getByText("running").waitFor();
  assert.equal(await page.getByText(/removed|gone$|no right/).count(), 0);
  await page.locator("[data-instance='/services/web/1']").waitFor();

  await visit(page, "Keys");
  await page.getByLabel("Go to a key").fill("/services/web/1");
  await page.keyboard.press("Enter");
  await page.getByRole("treeitem", { selected: true }).getByText("10.0.0.").waitFor();

  await page.getByLabel("Directory").fill("/services/db");
  await page.getByRole("button", { name: "Open" }).click();
  await page.getByText("two has no right to read /services/db/").waitFor();
  assert.equal(await page.getByText("Loading…").count(), 0);
  await put(cluster, "roles/two", { role: "two", grant: { kv: { read: ["/services/db/*"] } } });
  await page.getByRole("button", { name: "/services/db/" }).waitFor();
  await page.getByRole("treeitem").filter({ hasText: "secret" }).waitFor();
  assert.equal(await page.getByText("no right").count(), 0);
});

test("the summary has all services that the user may read, and no others", async (context) => {
  const user = await addUser(cluster, "team", "/team/api/*", "/team/web/*", "/team/job-*");
  const set = (key, value = "10.0.0.1:80", ttl = 600) => cluster.keys("PUT", key, { value, ttl }, AS_ROOT);
  // A list of v3 cuts this value, and has fewer keys on a page than `api` has.
  await set("/team/job-a/1", JSON.stringify({ text: "x".repeat(200), host: "10.0.0.1", port: 80 }));
  await Promise.all(Array.from({ length: 60 }, (_, at) => set(`/team/api/${at}`)));
  for (const key of ["/team/web/1", "/team/job-b", "/team/db/1"]) await set(key);
  const page = await open(context, "services/team");
  await logIn(page, user);
  const summary = (level, text) => page.locator(`main [role=status] .state.${level}`).getByText(text, { exact: true }).waitFor();
  await summary("good", "4 services that team may read: 63 up");
  await set("/team/web/1", "10.0.0.1:80", 1);
  await set("/team/job-a/_down/2", "refused");
  await summary("bad", "4 services that team may read: 62 up, 1 down, 1 expired");
  assert.equal(await page.getByText(/team\/db|no right/).count(), 0);
});

for (const [name, pattern] of [["prefix", "/pre-*"], ["key", "/pre-a"]]) {
  test(`a permission for a ${name} that is no directory shows its keys in each view`, async (context) => {
    const user = await addUser(cluster, name, pattern);
    await cluster.keys("PUT", "/pre-a", { value: "10.0.0.1:80" }, AS_ROOT);
    const page = await open(context, "services/");
    await logIn(page, user);
    for (const view of ["Services", "Keys", "Events"]) {
      if (view !== "Services") await visit(page, view);
      await page.getByRole("row").filter({ hasText: "/pre-a" }).first().waitFor();
      assert.equal(await page.getByText(/secret|busy|no right/).count(), 0, view);
      if (name === "prefix") assert.deepEqual(await accessibilityProblems(page), [], view);
    }
  });
}

test("a certificate logs its user in, also if authentication is enabled while the page is open", async (context) => {
  const cluster = await Cluster.start(3, ["-web-editing"], { tls: "mutual" });
  context.after(() => cluster.stop());
  await fill(cluster);
  const certs = join(cluster.dir, "certs");
  execFileSync(PROGRAM, ["cert", "--dir", certs, "client", "web"], { stdio: "ignore" });
  const [certPath, keyPath] = ["client.crt", "client.key"].map((file) => join(certs, "web", file));
  const clientCertificates = cluster.members.map(({ url }) => ({ origin: url, certPath, keyPath }));
  const page = await openForTest(context, browser, `${cluster.members[0].url}/#/keys/services/db/1`, { ...options, clientCertificates });
  await seeSecret(page);
  await put(cluster, "enable");
  await page.getByText("secret").waitFor({ state: "detached" });
  await expectNoSecret(page);
  await page.getByRole("banner").getByText("web", { exact: true }).waitFor();

  // The other members take the certificate too.
  cluster.members[0].process.kill("SIGKILL");
  await page.getByRole("status").getByText("2 of 3 members healthy").waitFor({ state: "attached" });
  await edit(page, "10.0.0.9:80");
  const { value, ttl } = (await cluster.keys("GET", "/services/web/1", undefined, AS_ROOT)).node;
  assert(value === "10.0.0.9:80" && ttl > 0, `${value} ${ttl}`);
});
