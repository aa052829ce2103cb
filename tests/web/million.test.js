// Many keys in one directory. `tests/run million` sets KEYS to a million.

import assert from "node:assert/strict";
import { connect } from "node:net";
import { test } from "node:test";
import { openPage, startBrowser } from "./browser.js";
import { Cluster } from "./cluster.js";

const KEYS = Number(process.env.KEYS ?? 50_000);
/** The member writes the requests of all connections to its log together. */
const CONNECTIONS = 256;
/** Requests that are sent together on a connection. */
const BATCH = 50;

const nameOf = (number) => String(number).padStart(7, "0");

/** Writes the keys whose number has this remainder. */
async function write(url, remainder) {
  const { hostname, port } = new URL(url);
  const socket = connect(port, hostname);
  socket.setEncoding("latin1");
  const responses = socket[Symbol.asyncIterator]();
  for (let number = remainder; number < KEYS;) {
    let requests = "";
    let sent = 0;
    for (; number < KEYS && sent < BATCH; number += CONNECTIONS, sent++) {
      requests += `PUT /v2/keys/million/${nameOf(number)}?value=${number}&noValueOnSuccess=true HTTP/1.1\r\nHost: m\r\n\r\n`;
    }
    socket.write(requests);
    for (let text = "", received = 0; received < sent;) {
      const { value, done } = await responses.next();
      assert(!done, "the member has closed the connection");
      text += value;
      received += text.split('{"action":"set"}').length - 1;
      text = text.slice(text.lastIndexOf('{"action":"set"}') + 1);
    }
  }
  socket.destroy();
}

test(`${KEYS} keys can be scrolled`, async (context) => {
  const cluster = await Cluster.start(1);
  const browser = await startBrowser();
  context.after(async () => {
    await browser.close();
    await cluster.stop();
  });
  const [{ url }] = cluster.members;
  const started = Date.now();
  await Promise.all(Array.from({ length: CONNECTIONS }, (_, at) => write(url, at)));
  context.diagnostic(`written in ${Date.now() - started} ms`);

  const page = await openPage(browser, `${url}/#/keys/million`);
  const row = (number) => page.getByRole("treeitem").filter({ hasText: nameOf(number) });
  await row(0).waitFor();
  const loaded = Date.now();
  await page.getByRole("tree").press("End");
  await row(KEYS - 1).waitFor({ timeout: 120_000 });
  context.diagnostic(`loaded in ${Date.now() - loaded} ms`);

  // Every position can be reached at once, and only the visible rows exist.
  for (const share of [0, 0.25, 0.5, 0.75]) {
    const scrolled = Date.now();
    await page.getByRole("tree").evaluate((tree, share) => {
      tree.scrollTop = share * (tree.scrollHeight - tree.clientHeight);
    }, share);
    await row(Math.floor(share * KEYS)).waitFor({ timeout: 2000 });
    context.diagnostic(`scrolled in ${Date.now() - scrolled} ms`);
    assert((await page.getByRole("treeitem").count()) < 100);
  }
  assert.deepEqual(page.errors, []);
});
