// The manual as a book, as the packages contain it. Needs mdbook, and no cluster.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";

import { openPage, startBrowser } from "./browser.js";

const DEPLOY = fileURLToPath(new URL("../../deploy", import.meta.url));
const scratch = mkdtempSync(join(tmpdir(), "quorate-book-"));
const book = join(scratch, "book");

const read = (name) => readFileSync(join(book, name), "utf8");
const pages = () => readdirSync(book).filter((name) => name.endsWith(".html"));
const address = (name) => pathToFileURL(join(book, name)).href;

before(() => execFileSync(join(DEPLOY, "package/book.py"), [book]));
after(() => rmSync(scratch, { recursive: true }));

test("each link of the book leads to one of its files and headings, and no page loads a file from elsewhere", () => {
  const broken = [];
  let count = 0;
  for (const name of pages()) {
    for (const [, tag, link] of read(name).matchAll(/<(\w+) (?:[^<>]* )?(?:href|src)="([^"]+)"/g)) {
      if (tag === "a" && /^https?:/.test(link)) continue;
      const [path, anchor] = decodeURIComponent(link).split("#");
      const file = path || name;
      const isFound = existsSync(join(book, file)) && (!anchor || read(file).includes(` id="${anchor}"`));
      if (!isFound) broken.push(`${name}: ${link}`);
      count += 1;
    }
  }
  assert.deepEqual(broken, []);
  assert.ok(count > 500, `the book has only ${count} links`);
});

test("no two files of the book differ only in case", () => {
  const names = readdirSync(book, { recursive: true }).map((name) => name.toLowerCase());
  assert.deepEqual(names.filter((name, at) => names.indexOf(name) !== at), []);
});

test("the search finds a section without a network", async (t) => {
  const browser = await startBrowser();
  t.after(() => browser.close());
  const page = await openPage(browser, "about:blank", { offline: true });
  // Loading the index takes long on a busy machine.
  page.setDefaultTimeout(120_000);
  const requests = [];
  page.on("request", (request) => requests.push(request.url()));

  // By default, a page with Rust code asks the Rust playground for its crates.
  for (const name of pages().filter((name) => read(name).includes("language-rust"))) await page.goto(address(name));
  await page.goto(`${address("index.html")}?search=restore+backup`);
  await page.locator('#mdbook-searchresults a[href^="backup.html"]').first().click();
  await page.waitForURL(/backup\.html/);

  assert.deepEqual(requests.filter((url) => !url.startsWith("file:")), []);
  assert.deepEqual(page.errors, []);
});

const FIRST_RESULTS = {
  "bootstrap": "discovery.html",
  "split brain": "repair.html",
  "CPU": "sizing.html",
  "permissions": "security.html",
  "rate limit": "tenants.html",
  "leader election": "locks.html",
  "cron": "locks.html",
  "rolling upgrade": "upgrade.html",
  "disaster recovery": "backup.html",
};

test("the usual terms lead to their pages first", async (t) => {
  const browser = await startBrowser();
  t.after(() => browser.close());
  const page = await openPage(browser, "about:blank", { offline: true });
  page.setDefaultTimeout(120_000);

  const found = {};
  for (const term of Object.keys(FIRST_RESULTS)) {
    await page.goto(`${address("index.html")}?search=${encodeURIComponent(term)}`);
    const link = await page.locator("#mdbook-searchresults a").first().getAttribute("href");
    found[term] = link.split("?")[0];
  }
  assert.deepEqual(found, FIRST_RESULTS);
});
