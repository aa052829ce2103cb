// Prints what the page at a URL shows, for the end-to-end checks. Arguments: URL, the headline to wait for, NAME:PASSWORD,
// and a key, which gets the value "edited".

import { openPage, startBrowser } from "./browser.js";

const [url, headline, user, key] = process.argv.slice(2);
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
  await page.getByRole("link", { name: "Keys" }).click();
  await page.getByLabel("Go to a key").fill(key);
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByRole("textbox", { name: "Value" }).fill("edited");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("treeitem").filter({ hasText: "edited" }).waitFor();
  console.log(JSON.stringify({ rows, problems, help, errors: page.errors }));
} finally {
  await browser.close();
}
