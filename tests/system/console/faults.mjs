// The console of `cartwheel dev` while nodes fail: it must keep working, and claim only what is so.
// Arguments: the browser, the binary, the console's port and the process id of `cartwheel dev`,
// which runs a healthy cluster of five nodes in the directory `data`.
import assert from "node:assert";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { chromium } from "playwright-core";

const [executablePath, binary, port, devPid] = process.argv.slice(2);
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
const narration = page.locator("#narration");

/** Waits until the story names these nodes as silent, and says nothing else. */
const storyNamesOnly = (/** @type {string[]} */ nodes) =>
  narration.getByText(`${nodes.toSorted().join(", ")} cannot be read.`, { exact: true }).waitFor();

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

async function assertFits() {
  const fits = await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth);
  assert(fits, "the page is wider than a phone");
}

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

async function additionWithAnUnknownOutcomeCountsOnce() {
  await lookUp("unknown");
  await page.route("**/items?bucket=carts", async route => {
    await route.fetch();
    await route.fulfill({ status: 504, json: { error: "outcome unknown" } });
  }, { times: 1 });
  await page.getByLabel("Product").fill("figs");
  await page.getByLabel("Through").selectOption("");
  await press("Add to this cart");
  await see("outcome unknown");
  await press("Add to this cart");
  await page.getByText("outcome unknown").waitFor({ state: "detached" });
  const stored = await page.request.get(`${url}/v1/carts/unknown?r=3`);
  assert.equal((await stored.json()).items[0].quantity, 1);

  await page.getByLabel("Product").fill("figs");
  await press("Add to this cart");
  await page.locator("#copies").getByText("2 × figs").first().waitFor();
  await lookUp("hinted");
}

async function focusStaysOnItsButton() {
  for (const name of ["Pause n4", "Heal n4"]) {
    await page.getByRole("button", { name, disabled: false }).press("Enter");
    await page.getByRole("button", { name, disabled: true }).waitFor();
    assert.equal(await page.evaluate(() => document.activeElement?.ariaLabel), name);
  }
  await see(/^healthy/);
}

async function nodeThatIsStoppedFromOutsideHidesNoOther() {
  const n1 = Number(execFileSync("pgrep", ["-P", devPid, "-f", "data/data/n1"]));
  assert(n1 > 0);
  process.kill(n1, "SIGSTOP");
  try {
    await nodeRow("n1").getByText("no answer").waitFor();
    await nodeRow("n2").getByText(/MiB/).waitFor({ state: "attached" });
    await lookUp("stopped");
    await page.locator("#copies").getByText("n1 cannot be read.", { exact: true }).waitFor();
    await add("figs", "");
  } finally {
    process.kill(n1, "SIGCONT");
  }
  await see(/^healthy/);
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
  await page.locator("#charts").getByText("hints –").waitFor();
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
  await inject(right[0], "kill");
  await storyNamesOnly([right[0]]);
  await healAll();
  await see("Merged, and nothing was lost.");

  const closing = await narration.textContent();
  await page.request.post(`${url}/v1/carts/ann/items?w=3`, { data: { sku: "later" } });
  await page.locator("#sides").getByText("later").nth(2).waitFor();
  await see("Merged, and nothing was lost.");
  assert.equal(await narration.textContent(), closing);

  const owners = await ownersOf("ann");
  const fallbacks = NODES.filter(node => !owners.includes(node));
  for (const fallback of fallbacks) await inject(fallback, "kill");
  await storyNamesOnly(fallbacks);
  await press("Split the network");
  await press("Heal the network");
  await healAll();
  await see("Follow the four steps");
}

async function storyNamesTheCutOffNodeThatDelaysAMerge() {
  const [owner] = await ownersOf("ann");
  await divergeInASplit();
  await inject(owner, "cut-off");
  await press("Heal the network");
  await narration.getByText(`Cut off: ${owner}.`).waitFor();
  await healAll();
  await see("Merged, and nothing was lost.");
}

async function doubleClickInTheStoryAddsTwoPieces() {
  const released = Promise.withResolvers();
  let requests = 0;
  await page.route("**/items?bucket=carts", async route => {
    requests += 1;
    if (requests === 2) released.resolve(null);
    await released.promise;
    await route.continue({ url: `${url}/v1/carts/twice/items` });
  }, { times: 2 });
  await button("Add milk on the left").dblclick();
  await lookUp("twice");
  await page.locator("#copies").getByText("2 × milk").first().waitFor();
}

async function longClocksFitAPhone() {
  await page.route("**/copies/carts/ann", async route => {
    const json = await (await route.fetch()).json();
    for (const copy of json.copies) {
      const entry = (/** @type {string} */ actor) => ({ node: copy.name, actor, counter: 1000 });
      copy.clock?.push(...NODES.map(node => entry(`${copy.name} ${node}`)));
    }
    await route.fulfill({ json });
  });
  await press("Split the network");
  await see("The clocks are concurrent.");
  await assertFits();
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await healAll();
}

async function mergeIsNotClaimedWithoutOwners() {
  const owners = await ownersOf("ann");
  await divergeInASplit();
  for (const owner of owners) await inject(owner, "kill");
  await press("Heal the network");
  await storyNamesOnly(owners);
}

async function storyStartsAgainInANewCluster() {
  // A new cluster answers as this one does for a cart that was never written.
  await page.route("**/carts/ann", route => route.continue({ url: `${url}/v1/copies/carts/new` }));
  await healAll();
  await see("Follow the four steps");
  await page.unrouteAll({ behavior: "ignoreErrors" });
}

async function totalOutageIsDrawnAndOutlastsAReload() {
  await page.goto(url);
  await see("hints 0");
  for (const node of NODES) await inject(node, "kill");
  await page.locator("#charts").getByText("no data").first().waitFor();
  assert.equal((await page.reload())?.status(), 200);
  await see("All nodes are killed. Press Heal all");
  await nodeRow("n5").getByText("killed").waitFor();
  await lookUp("ann");
  await healAll();
  await page.locator("#copies").getByText("× milk").first().waitFor();
}

/** Kills all nodes, runs a command, and restarts them. @param {string} script */
async function whileAllAreKilled(script) {
  for (const node of NODES) await inject(node, "kill");
  execFileSync("sh", ["-ec", `for node in ${NODES.join(" ")}; do ${script}; done`]);
  await healAll();
}

async function rollbackOfAllStoresIsCountedAsLost() {
  await whileAllAreKilled("cp -R data/data/$node snapshot-$node");
  await page.getByRole("switch", { name: "Shopper" }).click();
  await see(/verified[1-9].*lost0/);
  await page.getByRole("switch", { name: "Shopper" }).click();
  await inject("n5", "kill");
  await see(/lost–/);
  await whileAllAreKilled("rm -r data/data/$node; mv snapshot-$node data/data/$node");
  await page.locator("#tally .bad").getByText(/^[1-9]/).waitFor();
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
    additionWithAnUnknownOutcomeCountsOnce,
    verdictIsWholeAndSilentFallbacksMayHaveHints,
    focusStaysOnItsButton,
    nodeThatIsStoppedFromOutsideHidesNoOther,
    nodeThatIsPausedInMidRequestFreezesNothing,
    unansweredRequestsTimeOutAndTheirDataLooksStale,
    cutOffNodesAnswerButAreNotConnected,
    storyComparesNeitherSilentSidesNorEarlierRuns,
    storyNamesTheCutOffNodeThatDelaysAMerge,
    doubleClickInTheStoryAddsTwoPieces,
    longClocksFitAPhone,
    mergeIsNotClaimedWithoutOwners,
    storyStartsAgainInANewCluster,
    totalOutageIsDrawnAndOutlastsAReload,
    primesSurviveAReload,
    rollbackOfAllStoresIsCountedAsLost,
    joinedNodeIsShownAndNotSplit,
  ]) {
    await test();
    await assertFits();
    assert.deepEqual(errors, []);
    console.log(`the console: ${test.name}`);
  }
} catch (error) {
  console.error(await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
