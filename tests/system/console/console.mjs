// The console of `cartwheel dev` on a slow phone. A cart diverges in a split and merges again.
// Then the shopper runs while a node is killed and healed, and a cart is looked up meanwhile.
// Last, the network is split after a member was removed.
// Arguments: the browser, the binary, the console's port, and optionally a file for a picture of
// the console on a phone.
import assert from "node:assert";
import { execFileSync } from "node:child_process";
import { chromium } from "playwright-core";

const [executablePath, binary, port, picture] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath });
try {
  const viewport = { width: 390, height: 800 };
  const page = await browser.newPage({ viewport, colorScheme: "dark" });
  const errors = [];
  page.on("pageerror", error => errors.push(error));
  page.setDefaultTimeout(90_000);
  const url = `http://127.0.0.1:${port}`;
  await page.goto(url);
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("Emulation.setCPUThrottlingRate", { rate: 4 });

  const sides = page.locator("#sides table");
  const press = name => page.getByRole("button", { name }).click();
  await press("Split the network");
  await page.getByText("The network is split.").waitFor();
  await press("Add milk on the left");
  await page.getByText("The left side is ahead.").waitFor();
  await press("Add tea on the right");
  await page.getByText("The clocks are concurrent.").waitFor();
  const entries = [];
  for (const [side, foreign] of [[sides.first(), /tea/], [sides.last(), /milk/]]) {
    assert.doesNotMatch(await side.innerText(), foreign, "an addition has crossed the split");
    const entry = await side.locator(".entry").first().innerText();
    const names = await side.locator(".name").allInnerTexts();
    assert(names.some(name => entry === `${name}:1`), `${entry} names none of ${names}`);
    entries.push(entry);
  }
  await press("Heal the network");
  await page.getByText("Merged, and nothing was lost.").waitFor();
  const merged = new RegExp(`owner\\s+1 × milk, 1 × tea\\s+${entries.sort().join("\\s*")}`, "g");
  assert.equal((await page.locator("#sides").innerText()).match(merged)?.length, 3);
  await page.getByText(/^healthy/).waitFor();

  await page.getByRole("switch", { name: "Shopper" }).click();

  const { copies } = await (await page.request.get(`${url}/v1/copies/carts/zoe`)).json();
  const owner = copies[0].name;
  await press(`Kill ${owner}`);
  await page.getByRole("cell", { name: "killed" }).waitFor();
  await page.locator("#ring .cell.down", { hasText: owner }).first().waitFor();
  const data = { sku: "tea", quantity: 2 };
  const added = await page.request.post(`${url}/v1/carts/zoe/items`, { data });
  assert(added.ok(), await added.text());
  await page.getByLabel("Bucket").selectOption("carts");
  await page.getByLabel("Key").fill("zoe");
  await press("Look up");
  await page.getByRole("row", { name: /fallback \(hint\) 2 × tea n\d:1/ }).first().waitFor();
  await page.locator("#ring .marker").waitFor();
  await page.getByText(/^hints [1-9]/).waitFor();
  assert.doesNotMatch(await page.locator("main").innerHTML(), /os error/);
  const fits = await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth);
  assert(fits, "the page is wider than a phone");
  if (picture) await page.screenshot({ path: picture, fullPage: true });

  await press(`Heal ${owner}`);
  await page.getByText(/^healthy/).waitFor();
  await page.getByRole("switch", { name: "Shopper" }).click();
  await page.getByText("hints 0", { exact: true }).waitFor();
  await page.getByText("All replicas are identical.").waitFor();
  await page.getByText(/^acknowledged([1-9][\d,]*)verified\1unverified0lost0/).waitFor();

  const { nodes } = await (await page.request.get(`${url}/v1/status`)).json();
  execFileSync(binary, ["member", "remove", "n5", "--force", "--node", nodes[0].address]);
  await page.locator("#sides .name", { hasText: "n5" }).waitFor({ state: "detached" });
  await press("Split the network");
  await page.getByText(/^split: n[1-4], n[1-4] cannot reach n[1-4], n[1-4]$/).waitFor();
  const refusal = { status: 503, json: { error: "too few nodes" } };
  await page.route("**/items?bucket=carts", route => route.fulfill(refusal));
  await press("Add milk on the left");
  await page.getByText("too few nodes", { exact: true }).waitFor();
  assert.deepEqual(errors, []);
  console.log("the console: all is as it should be");
} finally {
  await browser.close();
}
