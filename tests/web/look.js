// Prints what the page at a URL shows, for the end-to-end checks. Arguments: URL, the headline to wait for, NAME:PASSWORD.

import { openPage, startBrowser } from "./browser.js";

const [url, headline, user] = process.argv.slice(2);
const [name, password] = user.split(":");
const browser = await startBrowser();
try {
  const page = await openPage(browser, url);
  page.setDefaultTimeout(60_000);
  await page.getByLabel("User").fill(name);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: headline }).waitFor();
  const rows = await page.locator("[data-member]").evaluateAll((all) => all.map((row) => [...row.cells].map((cell) => cell.textContent)));
  const problems = await page.locator(".problems li").allTextContents();
  await page.getByRole("link", { name: "Help" }).click();
  const help = await page.locator(".help").textContent();
  console.log(JSON.stringify({ rows, problems, help, errors: page.errors }));
} finally {
  await browser.close();
}
