// Opens pages in headless Chromium.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { join } from "node:path";

// `require` finds packages in NODE_PATH, `import` does not.
const require = createRequire(import.meta.url);
const { chromium } = require("playwright-core");
const { source: axe } = require("axe-core");

const FLAGS = [
  "--disable-background-networking", "--disable-component-update", "--disable-gpu", "--disable-quic",
  "--disable-sync", "--no-first-run",
];

/** Starts Chromium, which does not run as root with its sandbox. */
export function startBrowser() {
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
    args: FLAGS,
    chromiumSandbox: process.getuid() !== 0,
  });
}

/** Opens a page in its own session. `errors` collects errors of scripts and violations of the policy. */
export async function openPage(browser, url, options = {}) {
  const context = await browser.newContext(options);
  if (process.env.PAGE_DIR) await useFiles(context, process.env.PAGE_DIR);
  const page = await context.newPage();
  page.setDefaultTimeout(60_000);
  page.errors = [];
  page.on("pageerror", (error) => page.errors.push(error.stack));
  page.on("console", (message) => {
    if (/Content Security Policy|Trusted/.test(message.text())) page.errors.push(message.text());
  });
  page.on("dialog", (dialog) => page.errors.push(`dialog: ${dialog.message()}`));
  await page.goto(url);
  return page;
}

/** Opens a page that ends with the test of `context`, and must have had no errors then. */
export async function openForTest(context, browser, url, options) {
  const page = await openPage(browser, url, options);
  context.after(async () => {
    await page.context().close();
    assert.deepEqual(page.errors, []);
  });
  return page;
}

/** Loads the files of the page from a directory, so that a change does not need a new program. */
async function useFiles(context, dir) {
  await context.route(/^https?:\/\/[^/]+\/web\//, (route) => {
    const path = new URL(route.request().url()).pathname.replace("/web/", "");
    return route.fulfill({ path: join(dir, path) });
  });
}

/** Returns the violations of the Web Content Accessibility Guidelines (WCAG 2.2, AA), such as low contrast. */
export async function accessibilityProblems(page) {
  await page.evaluate(axe);
  const { violations } = await page.evaluate(() => axe.run({ runOnly: ["wcag2a", "wcag2aa", "wcag21aa", "wcag22aa", "best-practice"] }));
  return violations.flatMap(({ id, nodes }) => nodes.map(({ html, failureSummary }) => `${id}: ${html}\n${failureSummary}`));
}
