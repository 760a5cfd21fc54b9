// The console of `cartwheel dev` in a browser: a node is paused and healed by its buttons, and a cart is found meanwhile.
// Arguments: the browser, the page's port, and maybe a file for a picture of it on a phone in the dark.
import assert from "node:assert";
import { chromium } from "playwright-core";

const [executablePath, port, picture] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath });
try {
  const page = await browser.newPage({ viewport: { width: 390, height: 800 }, colorScheme: "dark" });
  const errors = [];
  page.on("pageerror", error => errors.push(error));
  page.setDefaultTimeout(90_000);
  await page.goto(`http://127.0.0.1:${port}/`);
  await page.getByRole("button", { name: "Pause n3" }).click();
  await page.getByText("paused by you").waitFor();
  const added = await page.request.post(`${page.url()}v1/carts/zoe/items`, { data: { sku: "tea", quantity: 2 } });
  assert(added.ok(), await added.text());
  await page.getByRole("button", { name: "Heal n3" }).click();
  await page.getByText(/^healthy/).waitFor();
  await page.getByLabel("Bucket").selectOption("carts");
  await page.getByLabel("Key").fill("zoe");
  await page.getByRole("button", { name: "Look" }).click();
  await page.getByText("2 × tea").first().waitFor();
  await page.getByRole("cell", { name: "w1:1" }).first().waitFor();
  assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "it is wider than a phone");
  assert.deepEqual(errors, []);
  if (picture) await page.screenshot({ path: picture, fullPage: true });
  console.log("the console: all is as it should be");
} finally {
  await browser.close();
}
