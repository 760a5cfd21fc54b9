// The console of `cartwheel dev` while nodes fail: it must keep working, and claim only what is so.
// Arguments: the browser, the binary and the console's port, of a healthy cluster of five nodes.
import assert from "node:assert";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { chromium } from "playwright-core";

const [executablePath, binary, port] = process.argv.slice(2);
const url = `http://127.0.0.1:${port}`;
const NODES = ["n1", "n2", "n3", "n4", "n5"];

const browser = await chromium.launch({ executablePath });
const page = await browser.newPage({ viewport: { width: 390, height: 800 } });
page.setDefaultTimeout(60_000);
/** @type {Error[]} */
const errors = [];
page.on("pageerror", error => errors.push(error));

const button = (/** @type {string} */ name) => page.getByRole("button", { name, exact: true });
const press = (/** @type {string} */ name) => button(name).click();
const see = (/** @type {string | RegExp} */ text) => page.getByText(text).first().waitFor();
const nodeRow = (/** @type {string} */ name) =>
  page.locator("#nodes tr", { has: page.locator(".name", { hasText: name }) });
const staleSections = page.locator("[data-stale]");

/** @param {string} node @param {string} fault */
async function inject(node, fault) {
  const data = JSON.stringify(fault);
  const headers = { "content-type": "application/json" };
  const response = await page.request.put(`${url}/dev/faults/${node}`, { data, headers });
  assert(response.ok(), await response.text());
}

/** @param {string} key @returns {Promise<string[]>} */
async function ownersOf(key) {
  const { copies } = await (await page.request.get(`${url}/v1/copies/carts/${key}`)).json();
  return copies.slice(0, 3).map((/** @type {{name: string}} */ copy) => copy.name);
}

async function healAll() {
  await press("Heal all");
  await see(/^healthy/);
  await staleSections.first().waitFor({ state: "detached" });
}

/** @param {string} key */
async function lookUp(key) {
  await page.getByLabel("Key").fill(key);
  await press("Look up");
}

/** @param {string} sku @param {string} node */
async function add(sku, node) {
  await page.getByLabel("Product").fill(sku);
  await page.getByLabel("Through").selectOption(node);
  await button("Add to this cart").dblclick({ delay: 100 });
  await page.locator("#copies").getByText(`1 × ${sku}`).first().waitFor();
}

/** Returns where the buttons that inject faults are on the page. */
const buttonPlaces = () => page.locator("#nodes button, #story button").evaluateAll(buttons =>
  buttons.map(it => it.getBoundingClientRect()).map(({ x, y }) => [x, Math.round(y + scrollY)]));

async function verdictAndNodesAreLegibleAtEveryWidth() {
  for (const width of [1216, 980, 660, 390]) {
    await page.setViewportSize({ width, height: 800 });
    const clipped = await page.locator("#verdict, #nodes td").evaluateAll(cells => cells
      .filter(cell => cell.scrollWidth > cell.clientWidth || cell.scrollHeight > cell.clientHeight)
      .map(cell => cell.textContent));
    assert.deepEqual(clipped, [], `at ${width} px`);
  }
}

async function anyCartCanBeFilled() {
  await lookUp("..");
  await see("A browser cannot request the keys");
  await lookUp("a/b <i>");
  await see("No replica stores this key.");
  await add("<b>jam</b>", "");
  await see("All replicas are identical.");
  assert.equal(await page.locator("#copies").getByText("1 × <b>jam</b>").count(), 3);
}

async function additionGoesOnlyToTheShownCartAndCanBeRetried() {
  await page.getByLabel("Key").fill("hinted");
  assert(await button("Add to this cart").isDisabled(), "another cart is shown");
  await press("Look up");
  await inject("n3", "kill");
  await page.getByLabel("Product").fill("figs");
  await page.getByLabel("Through").selectOption("n3");
  await press("Add to this cart");
  await see("n3 does not answer");
  assert.equal(await page.getByLabel("Product").inputValue(), "figs");
  await healAll();
}

async function verdictIsWholeAndSilentFallbacksMayHaveHints() {
  const owners = await ownersOf("hinted");
  const fallbacks = NODES.filter(node => !owners.includes(node));
  for (const owner of owners) await inject(owner, "kill");
  await see(/reads and writes work in carts.*can fail in catalogue.* Press Heal all\.$/);
  await verdictAndNodesAreLegibleAtEveryWidth();
  assert.doesNotMatch(await page.locator("body").innerText(), /recovery/);

  await add("figs", fallbacks[0]);
  for (const fallback of fallbacks) await inject(fallback, "kill");
  for (const owner of owners) await inject(owner, "heal");
  await page.locator("#copies").getByText("nothing").nth(2).waitFor();
  const note = `${fallbacks.join(", ")} cannot be read.`;
  await page.locator("#copies").getByText(note, { exact: true }).waitFor();
  await healAll();
}

async function copyOfAPausedOwnerIsNotCurrent() {
  const [owner] = await ownersOf(encodeURIComponent("a/b <i>"));
  await press(`Pause ${owner}`);
  await nodeRow(owner).getByText("paused").waitFor();
  assert((await page.locator("#copies").innerText()).includes(`${owner} cannot be read.`));
  await healAll();
}

async function nodeThatIsPausedInMidRequestFreezesNothing() {
  const places = await buttonPlaces();
  // The second click lands on the same button, which is disabled by then.
  await button("Pause n1").dblclick({ delay: 200 });
  await nodeRow("n1").getByText("paused").waitFor();
  // Each request now goes to n2, which waits two seconds for n1.
  await page.waitForRequest("**/v1/status");
  await inject("n2", "pause");
  await page.locator("#verdict").getByText(/n1, n2|n2, n1/).waitFor();
  assert.deepEqual(await buttonPlaces(), places, "a button has moved");

  await inject("n1", "heal");
  await nodeRow("n1").getByText(/MiB/).waitFor({ state: "attached" });
  await staleSections.first().waitFor({ state: "detached" });
  assert.equal(await page.locator("#nodes td.bad").count(), 1, "only n2 is down");
  await healAll();
}

async function unansweredRequestsTimeOutAndTheirDataLooksStale() {
  await page.route("**/v1/**", () => {});
  for (const id of ["nodes-section", "ring-section", "key-section", "story", "charts"]) {
    await page.locator(`#${id}[data-stale^="Stale: last updated"]`).waitFor();
  }
  await nodeRow("n3").getByText("unknown").waitFor();
  assert.equal(await page.locator("#charts").getByText("now", { exact: true }).count(), 0);
  // The requests that hang stay unanswered, so only a timeout can end them.
  await page.route("**/v1/**", route => route.continue());
  await staleSections.first().waitFor({ state: "detached" });
  await page.unrouteAll({ behavior: "ignoreErrors" });
}

async function cutOffNodesAnswerButAreNotConnected() {
  for (const node of NODES) await inject(node, "cut-off");
  await see(`cut off from the others: ${NODES.join(", ")}`);
  await see("no link");
  await page.waitForResponse(response => response.url().endsWith("/v1/status")
    && response.request().headers()["cartwheel-dev-node"] === "n5");
  for (const node of NODES) await nodeRow(node).getByText(/MiB/).waitFor({ state: "attached" });
  await page.locator("#copies").getByText("no answer").first().waitFor({ state: "detached" });
  await healAll();
}

async function divergeInASplit() {
  await press("Split the network");
  await see("The network is split.");
  await press("Add milk on the left");
  await see("The left side is ahead.");
  await press("Add tea on the right");
  await see("The clocks are concurrent.");
}

async function storyComparesNeitherSilentSidesNorEarlierRuns() {
  await divergeInASplit();
  const right = await page.locator("#sides table").last().locator(".name").allInnerTexts();
  for (const node of right) await inject(node, "kill");
  await see(`The sides cannot be compared. ${right.join(", ")} cannot be read.`);
  await healAll();
  await see("Merged, and nothing was lost.");

  const [owner] = await ownersOf("ann");
  await inject(owner, "kill");
  await press("Split the network");
  await see(`The sides cannot be compared. ${owner} cannot be read.`);
  await press("Heal the network");
  await see("Follow the four steps");
  await healAll();
}

async function mergeIsNotClaimedWithoutOwners() {
  const owners = await ownersOf("ann");
  await divergeInASplit();
  for (const owner of owners) await inject(owner, "kill");
  await press("Heal the network");
  await see("The merge cannot be confirmed.");
}

async function storyStartsAgainInANewCluster() {
  // A new cluster answers as this one does for a cart that was never written.
  await page.route("**/carts/ann", route => route.continue({ url: `${url}/v1/copies/carts/new` }));
  await healAll();
  await see("Follow the four steps");
  await page.unrouteAll({ behavior: "ignoreErrors" });
}

async function deadClusterIsHealedAfterAReload() {
  for (const node of NODES) await inject(node, "kill");
  assert.equal((await page.reload())?.status(), 200);
  await see("All nodes are killed. Press Heal all");
  await nodeRow("n5").getByText("killed").waitFor();
  await healAll();
}

async function primesSurviveAReload() {
  const [owner] = await ownersOf("primes");
  await lookUp("primes");
  await add("salt", owner);
  await add("rice", owner);
  await inject(owner, "kill");
  await inject(owner, "heal");
  await nodeRow(owner).getByText(/MiB/).waitFor({ state: "attached" });
  await see(/^healthy/);
  await add("oil", owner);

  const clock = new RegExp(`${owner}:2\\s*${owner}′:1`);
  await page.locator("#copies").getByText(clock).first().waitFor();
  await page.evaluate(() => sessionStorage.clear());
  await page.reload();
  await page.locator("#copies").getByText(clock).first().waitFor();
  await inject(owner, "kill");
  await page.reload();
  await page.locator("#copies").getByText(clock).first().waitFor();
  await healAll();
}

async function joinedNodeIsShownAndNotSplit() {
  const { nodes } = await (await page.request.get(`${url}/v1/status`)).json();
  const seed = nodes[0].address;
  const flags = ["--name", "n6", "--data", "n6", "--listen", "127.0.0.1:0", "--seed", seed];
  await press("Split the network");
  await see("The network is split.");
  const node = spawn(binary, ["serve", "--join", ...flags], { stdio: "ignore" });
  const exited = once(node, "exit");
  try {
    await page.locator("#sides .name", { hasText: "n6" }).waitFor();
    await see("bridged by n6");
    await press("Heal the network");
    await see("← connected →");
    assert(await button("Split the network").isDisabled());
  } finally {
    node.kill("SIGKILL");
    await exited;
  }
}

try {
  await page.goto(url);
  await see(/^healthy/);
  await see("← connected →");
  for (const test of [
    verdictAndNodesAreLegibleAtEveryWidth,
    anyCartCanBeFilled,
    copyOfAPausedOwnerIsNotCurrent,
    additionGoesOnlyToTheShownCartAndCanBeRetried,
    verdictIsWholeAndSilentFallbacksMayHaveHints,
    nodeThatIsPausedInMidRequestFreezesNothing,
    unansweredRequestsTimeOutAndTheirDataLooksStale,
    cutOffNodesAnswerButAreNotConnected,
    storyComparesNeitherSilentSidesNorEarlierRuns,
    mergeIsNotClaimedWithoutOwners,
    storyStartsAgainInANewCluster,
    deadClusterIsHealedAfterAReload,
    primesSurviveAReload,
    joinedNodeIsShownAndNotSplit,
  ]) {
    await test();
    const fits = await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth);
    assert(fits, "the page is wider than a phone");
    assert.deepEqual(errors, []);
    console.log(`the console: ${test.name}`);
  }
} catch (error) {
  console.error(await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
