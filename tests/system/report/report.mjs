// The HTML reports of failed campaigns, and of a history that was checked alone, in a browser.
// Arguments: the browser and the binary. It writes into the working directory.
import assert from "node:assert";
import { spawnSync } from "node:child_process";
import {
  copyFileSync, cpSync, existsSync, lstatSync, mkdirSync, readFileSync, readlinkSync, writeFileSync,
} from "node:fs";
import { fileURLToPath, pathToFileURL } from "node:url";
import { chromium } from "playwright-core";

const [executablePath, binary] = process.argv.slice(2);
const HOSTILE = "</script><img src=x onerror=alert(1)><!--";

const browser = await chromium.launch({ executablePath });
const page = await browser.newPage({ viewport: { width: 390, height: 800 }, offline: true });
/** @type {Error[]} */
const errors = [];
page.on("pageerror", error => errors.push(error));

const events = () => page.locator("#events").innerText();
const laneNames = () => page.locator("#lanes .name > title").allTextContents();
const press = (/** @type {string} */ name) => page.getByRole("button", { name }).click();

/** Runs the binary, which must find an anomaly. */
function runInvalid(/** @type {string} */ command) {
  const { status, stdout, stderr } = spawnSync(binary, command.split(" "), { encoding: "utf8" });
  assert.equal(status, 1, stdout + stderr);
}

/** Opens the report of a simulated campaign without the files beside it. Returns its results. */
async function openCampaign(/** @type {string} */ flags) {
  runInvalid(`campaign --on simulator --seed 7 --rate 400 ${flags}`);
  copyFileSync("store/latest/report.html", "campaign.html");
  await page.goto(pathToFileURL("campaign.html").href);
  return JSON.parse(readFileSync("store/latest/results.json", "utf8"));
}

/** Opens the report of a history in Jepsen's form. Each event is its time in seconds and EDN. */
async function openJepsen(/** @type {string} */ checker, /** @type {[number, string][]} */ events) {
  const lines = events.map(([time, event]) => `{:time ${Math.round(time * 1e9)} ${event}}\n`);
  writeFileSync("jepsen.edn", lines.join(""));
  runInvalid(`check jepsen.edn --checker ${checker} --report ${checker}.html`);
  await page.goto(pathToFileURL(`${checker}.html`).href);
  await assertFitsAPhone();
}

/**
 * Returns the events of an operation that takes 10 ms.
 * @param {number} time @param {number} client @param {string} f @param {string} value
 * @returns {[number, string][]}
 */
function operation(time, client, f, value, type = "ok") {
  const event = `:process ${client} :f :${f} :value ${value}`;
  return [[time, `:type :invoke ${event}`], [time + 0.01, `:type :${type} ${event}`]];
}

/** @param {number} time @param {string} f @param {string} value @returns {[number, string][]} */
function nemesis(time, f, value) {
  return ["nil", value].map(it => [time, `:process :nemesis :type :info :f :${f} :value ${it}`]);
}

/** Asserts that no check or name is off the screen, and that no text of a chart is scaled down. */
async function assertFitsAPhone() {
  await page.locator("details").evaluateAll(all => all.forEach(it => it.setAttribute("open", "")));
  assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  const selector = ".properties li, .plot .label:not(.wide), .lanes > svg text, #lanes .name";
  const misfits = await page.locator(selector).evaluateAll(all => all.filter(element => {
    const { left, right, height } = element.getBoundingClientRect();
    return left < 0 || right > innerWidth || height < 10;
  }).map(element => element.textContent));
  assert.deepEqual(misfits, []);
}

async function everyLostItemIsListedAndLinksToItsPlace() {
  const flags = "--workload lww-cart --nemesis partition --fault-every 1s --time-limit 4s";
  const results = await openCampaign(flags);
  await assertFitsAPhone();
  assert.match(await page.locator("#faults").innerText(), /\d s to .* links: n\d[↔→]n\d/);
  assert.match(await page.locator(".reasons").innerText(), /not checked\s+copies on W disks/);
  const lost = page.locator("#anomalies li", { hasText: /^lost in/ });
  assert.deepEqual(await lost.locator("code").allInnerTexts(), results.lost);

  const story = await page.getByText("Show it on the timeline").first().getAttribute("href");
  const entry = await page.locator(`#anomalies li:has(a[href="${story}"])`).innerText();
  assert(entry.startsWith(await page.locator("#selected").innerText()), entry);
  const list = await page.locator("#events").boundingBox();
  const row = await page.locator("#events .anomaly").first().boundingBox();
  assert(list && row && row.y >= list.y && row.y + row.height <= list.y + list.height);

  const link = lost.last().getByRole("link");
  const cart = (await link.innerText()).replace("lost in ", "");
  for (let round = 0; round < 2; round++) {
    await link.click();
    await page.locator("#selected", { hasText: `lost in ${cart}:` }).waitFor();
    assert.equal(await page.locator("#key :checked").innerText(), `${cart} (anomaly)`);
    const witnesses = await page.locator("#events .anomaly").allInnerTexts();
    assert.match(witnesses[0], /add \d+ × .*: ok/);
    assert.match(witnesses.at(-1) ?? "", /final .*without the item/);
    await page.locator("#key").selectOption({ index: 1 });
  }
}

async function registerShowsTheLongestLegalOrder() {
  const flags = "--workload cas-sloppy --nemesis none --carts 1 --time-limit 2s";
  const [violation] = (await openCampaign(flags)).violations;
  await assertFitsAPhone();
  const rows = await page.locator("#order-list li").allInnerTexts();
  assert(rows.length > 2, `${rows}`);
  assert.equal(rows.at(-2), "This cannot follow:");
  assert(rows.at(-1)?.includes(violation.operation.request), rows.at(-1));
  assert(await page.locator("#lanes circle").count() > 0);
}

/** Writes a history in which n1 acknowledges an addition while it is cut off, and n2's log. */
function writeFailover() {
  const origin = "2020-02-02T02:02:02.000Z";
  const add = [HOSTILE, { add_id: "a", sku: HOSTILE, quantity: 1 }];
  const cut = ["isolate", { n1: ["n2", "n3"], n2: ["n1"] }];
  const history = [
    { time: 0, process: "harness", type: "info", f: "origin", value: origin },
    { time: 1e9, process: "nemesis", type: "info", f: "start-partition", value: cut },
    { time: 2e9, process: 0, type: "invoke", f: "add", value: add, node: "n3" },
    { time: 2.1e9, process: 0, type: "ok", f: "add", value: add, "served-by": "n1" },
    { time: 4e9, process: "nemesis", type: "info", f: "stop-partition", value: cut },
    { time: 9e9, process: 1, type: "invoke", f: "read", value: [HOSTILE, null], "final?": true },
    { time: 9.1e9, process: 1, type: "ok", f: "read", value: [HOSTILE, []], "final?": true },
  ];
  const log = `+switch-master ${HOSTILE}\n`;
  mkdirSync("nodes");
  writeFileSync("history.jsonl", history.map(event => JSON.stringify(event)).join("\n"));
  writeFileSync("nodes/n2.log", log);
  writeFileSync("nodes/log-times.tsv", `${origin}\n3000000000\t${log.length}\tn2.log\n`);
}

async function timelineHasOneAxisWithZoomAndFilters() {
  writeFailover();
  runInvalid("check . --report check.html");
  await page.goto(pathToFileURL("check.html").href);
  await assertFitsAPhone();
  assert.equal(await page.locator("img").count(), 0, "foreign text has become markup");
  assert.match(await page.locator(".facts").innerText(), /0 s is 2020-02-02T02:02:02/);
  assert.deepEqual(await laneNames(), ["client 0", "client 1", "n1", "n2", "n3", "n1↔n2", "n1↔n3"]);
  assert.match(await events(), /n3→n1[^]*served by n1[^]*3.000 s\s+n2.log[^]*without the item/);
  assert((await events()).includes(`+switch-master ${HOSTILE}`));

  await page.locator("#node").selectOption("n2");
  assert.deepEqual(await laneNames(), ["n2", "n1↔n2"]);
  await page.locator("#node").selectOption("");
  await page.locator("#client").selectOption("1");
  assert.doesNotMatch(await events(), /client 0/);
  await page.locator("#client").selectOption("");

  await page.locator("#lanes").scrollIntoViewIfNeeded();
  const tick = await page.locator("#lanes .log").boundingBox();
  assert(tick);
  await page.mouse.move(tick.x - 10, tick.y);
  await page.mouse.down();
  await page.mouse.move(tick.x + 10, tick.y);
  await page.mouse.up();
  assert.deepEqual(await page.locator("#events b").allInnerTexts(), ["nemesis", "n2.log"]);
  await press("Zoom out");
  await press("Zoom out");
  assert.match(await events(), /client 0/);
  await press("Whole run");
  await page.locator("#lanes .log").click();
  assert.match(await page.locator("#events .clicked").innerText(), /switch-master/);
}

async function jepsensRegisterHistoryKeepsItsFaultsAndClientsApart() {
  const split = `"db-1" #{"db-3" "db-4"} "db-2" #{"db-3" "db-4"}
                 "db-3" #{"db-1" "db-2"} "db-4" #{"db-1" "db-2"}`;
  await openJepsen("cas-register", [
    ...operation(0, 0, "write", "[10 1]"),
    ...operation(1, 1, "cas", "[2 [3 4]]", "fail"),
    ...nemesis(2, "start-partition", `[:isolated {${split}}]`),
    ...nemesis(2.1, "start-bitflip", "nil"),
    ...nemesis(2.2, "start-truncation", "nil"),
    ...operation(3, 1_000_000, "write", "[9 1]"),
    ...operation(4, 1_000_001, "write", "[9 2]", "info"),
    ...operation(9, 1_000_002, "read", "[9 nil]"),
    ...nemesis(9.5, "stop-partition", ":network-healed"),
    ...nemesis(9.6, "kill", `{"db-1" :killed}`),
  ]);
  assert.match(await page.locator(".reasons").innerText(), /partition db-1 db-2 \| db-3 db-4/);
  assert.doesNotMatch(await page.locator("body").innerText(), /writable|on another value/);
  const keys = await page.locator("#key option").allInnerTexts();
  assert.deepEqual(keys, ["key 2", "key 9 (anomaly)", "key 10"]);
  const lines = await page.locator(".plot polyline").evaluateAll(all =>
    all.map(line => line.getBoundingClientRect().width));
  assert(lines.length && lines.every(width => width > 2), `${lines}`);

  const names = await page.locator("#lanes .name").evaluateAll(all =>
    all.map(name => name.firstChild?.textContent));
  for (const lane of ["client 1000002", "db-1", "db-2↔db-4"]) assert(names.includes(lane), lane);
  const name = await page.locator(".lanes > svg text").first().boundingBox();
  const picture = await page.locator(".lanes .scroll").boundingBox();
  assert(name && picture && name.x + name.width <= picture.x, "a name is under the bars");
  const [first, second] = await page.locator("#lanes .label", { hasText: /bitflip|truncation/ })
    .evaluateAll(all => all.map(label => label.getBoundingClientRect().toJSON()));
  assert(first.right < second.left, "the labels overlap");
  const fill = (/** @type {string} */ style) =>
    page.locator(`#lanes rect.${style}`).first().evaluate(bar => getComputedStyle(bar).fill);
  assert.notEqual(await fill("other"), await fill("unknown"));

  for (let round = 0; round < 8; round++) await press("Zoom in");
  assert.equal(await page.locator("#lanes .anomaly").count(), 1);
  await page.locator("#search").fill("nothing has this");
  await page.locator("#with-operations").uncheck();
  await page.locator("#anomalies a").click();
  await page.locator("#events .anomaly").waitFor();
}

async function setShowsTheReadThatMissedAnElement() {
  const start = [...operation(0, 0, "add", "7"), ...operation(1, 1, "read", "[]")];
  await openJepsen("set-full-linearizable", [...start, ...operation(2, 2, "read", "[7]")]);
  assert.match(await page.locator("#selected").innerText(), /^stale read: .*missed by client 1's/);
  const witnesses = await page.locator("#events .anomaly").allInnerTexts();
  assert.match(witnesses.join("\n"), /add 7[^]*without the item[^]*with the item/);
  assert.match(await page.locator(".facts").innerText(), /checker\s+set-full-linearizable/);
  assert(await page.locator("#key").isHidden());

  await openJepsen("set", [...start, ...operation(2, 2, "add", "8")]);
  const lost = await page.locator("#anomalies li").last().innerText();
  assert.match(lost, /^lost: missed by client 1's read.*add 8.*only the last successful read/);
}

/** Asserts that the files exist to which the page links. */
async function assertLinksWork() {
  const links = await page.locator("[href]").evaluateAll(all =>
    all.map(link => new URL(link.getAttribute("href") ?? "", location.href).href));
  assert.deepEqual(links.filter(link => !existsSync(fileURLToPath(link))), []);
}

async function copyWithoutSymbolicLinksKeepsItsLinks() {
  const flags = "compare w=1 --seeds 1..2 -- --time-limit 15s --rate 20";
  const { status, stdout, stderr } = spawnSync(binary, flags.split(" "), { encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
  // CI servers store their artifacts like this.
  cpSync("store", "artifact", { recursive: true, filter: it => !lstatSync(it).isSymbolicLink() });
  await page.goto(pathToFileURL(`artifact/${readlinkSync("store/latest")}/report.html`).href);
  assert.doesNotMatch(await page.locator("body").innerText(), /violated/);
  await assertLinksWork();
  await page.getByRole("link", { name: "report", exact: true }).last().click();
  await page.locator("#viewer").waitFor();
  await assertLinksWork();
}

try {
  for (const test of [
    everyLostItemIsListedAndLinksToItsPlace,
    registerShowsTheLongestLegalOrder,
    timelineHasOneAxisWithZoomAndFilters,
    jepsensRegisterHistoryKeepsItsFaultsAndClientsApart,
    setShowsTheReadThatMissedAnElement,
    copyWithoutSymbolicLinksKeepsItsLinks,
  ]) {
    await test();
    assert.deepEqual(errors, []);
    console.log(`the report: ${test.name}`);
  }
} finally {
  await browser.close();
}
