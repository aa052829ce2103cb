// The page's watchers after their cluster has gone back, in Chromium.

import assert from "node:assert/strict";
import { once } from "node:events";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { openPage, startBrowser } from "./browser.js";
import { Cluster } from "./cluster.js";

test("events and the history of services continue after the cluster has gone back", async (context) => {
  const [browser, cluster] = await Promise.all([startBrowser(), Cluster.start(1)]);
  context.after(() => Promise.all([browser.close(), cluster.stop()]));
  const [member] = cluster.members;
  const pages = await Promise.all(["events", "services"].map((view) => openPage(browser, `${member.url}/#/${view}`)));
  // A service without instances is known only from the history.
  const comeAndGo = async (service) => {
    await cluster.keys("PUT", `/services/${service}/1`, { value: "127.0.0.1:80", ttl: 600 });
    await cluster.keys("DELETE", `/services/${service}/1`);
  };
  const shown = (service) => Promise.all(pages.map((page) => page.getByText(service).first().waitFor()));
  for (let round = 0; round < 20; round++) await cluster.keys("PUT", "/other", { value: round });
  await comeAndGo("abandoned");
  await shown("abandoned");

  member.process.kill("SIGKILL");
  await once(member.process, "exit");
  await rm(join(cluster.dir, member.name), { recursive: true });
  await cluster.restart(member);
  for (const page of pages) await page.getByText("abandoned").first().waitFor({ state: "detached" });
  await comeAndGo("continued");
  await shown("continued");
  assert.deepEqual(pages.flatMap((page) => page.errors), []);
});
