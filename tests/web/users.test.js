// The web page of a cluster with TLS, users and roles.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { openPage, startBrowser } from "./browser.js";
import { Cluster } from "./cluster.js";

const ROOT = { user: "root", password: "correct_horse" };
/** This user may only use one directory. */
const WEB = { user: "web", password: "battery_staple" };

// The browser and this process do not know the authority of the certificates.
const options = { ignoreHTTPSErrors: true };
process.env.NODE_TLS_REJECT_UNAUTHORIZED = "0";

let browser;
let cluster;

before(async () => {
  [browser, cluster] = await Promise.all([startBrowser(), Cluster.start(3, ["-web-editing"], { tls: true })]);
  await cluster.keys("PUT", "/services/web/1", { value: "10.0.0.7:80", ttl: 600 });
  await cluster.keys("PUT", "/services/web/_down/2", { value: '{"reason": "connection refused"}' });
  await cluster.keys("PUT", "/services/db/1", { value: "secret" });
  const rights = { kv: { read: ["/services/web/*"], write: ["/services/web/*"] } };
  await put("users/root", ROOT);
  await put("roles/web", { role: "web", permissions: rights });
  await put("users/web", { ...WEB, roles: ["web"] });
  await put("enable");
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

async function put(path, body) {
  const response = await fetch(`${cluster.members[0].url}/v2/auth/${path}`, { method: "PUT", body: JSON.stringify(body) });
  assert(response.ok, `${path}: ${await response.text()}`);
}

async function logIn(page, { user, password }) {
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await page.getByRole("button", { name: "Log in" }).click();
}

test("the page shows nothing without a login, and everything to root", async () => {
  const page = await openPage(browser, `${cluster.members[0].url}/#/keys/services/db/1`, options);
  await logIn(page, { ...ROOT, password: "wrong" });
  await page.getByRole("alert").filter({ hasText: "does not accept this name and password" }).waitFor();
  await logIn(page, ROOT);
  await page.getByRole("article").getByText("secret").waitFor();
  await page.getByRole("navigation").getByRole("link", { name: "Cluster" }).click();
  await page.getByRole("heading", { name: "All 3 members are healthy" }).waitFor();

  await page.getByRole("button", { name: "Log out root" }).click();
  await page.getByRole("heading", { name: "Log in" }).waitFor();
  assert.deepEqual(page.errors, []);
  await page.context().close();
});

test("a user with few rights sees which one is missing, and uses the others", async () => {
  const page = await openPage(browser, `${cluster.members[1].url}/#/keys`, options);
  await logIn(page, WEB);
  await page.getByText("web has no right to read /").waitFor();
  await page.getByLabel("Directory").fill("/services/web");
  await page.getByRole("button", { name: "Open" }).click();
  await page.getByRole("treeitem").filter({ hasText: "10.0.0.7:80" }).click();
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByLabel("Value", { exact: true }).fill("10.0.0.8:80");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });

  for (const view of ["Events", "Services"]) {
    await page.getByRole("navigation").getByRole("link", { name: view }).click();
    await page.getByRole("cell", { name: "10.0.0.8:80" }).first().waitFor();
  }
  await page.locator("[data-instance='/services/web/2']").getByText("connection refused").waitFor();
  await page.getByText("The history on this page reaches back").waitFor();
  assert.equal(await page.getByText("secret").count(), 0);
  assert.deepEqual(page.errors, []);
  await page.context().close();
});
