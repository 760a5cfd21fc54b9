// The example shop in a browser, while the owners of the shopper's cart are killed and cut off,
// and then with quick clicks and taps on a slow CPU.
// Arguments: the browser, the port of `cartwheel dev`, the shop's directory, and optionally a
// directory for screenshots.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

const [executablePath, port, directory, pictures] = process.argv.slice(2);
const { Cart, Client } = await import(`${directory}/cartwheel.mjs`);
// Only a failing test waits this long.
const PATIENCE_MS = 120_000;
// With the clients' default timeouts, a busy machine would look like an outage.
const ATTEMPT_SECONDS = 15;
const dev = `http://127.0.0.1:${Number(port) + 79}`;
const nodeUrl = name => `http://127.0.0.1:${Number(port) + 79 + Number(name.slice(1))}`;

/** Starts a copy of the shop that uses these nodes, and returns its URL. */
async function startShop(nodes) {
  const options = ["--port", "0", "--timeout", `${ATTEMPT_SECONDS}`];
  const command = [`${directory}/shop.py`, ...options, ...nodes.map(nodeUrl)];
  const shop = spawn("python3", command, { env: { ...process.env, SHOP_SECRET: "test" } });
  let log = "";
  for (const stream of [shop.stdout, shop.stderr]) stream.on("data", data => (log += data));
  process.on("exit", status => {
    shop.kill();
    if (status !== 0) console.error(log);
  });
  const [line] = await once(shop.stdout, "data", { signal: AbortSignal.timeout(PATIENCE_MS) });
  return String(line).match(/http\S+/)[0];
}

async function put(path, value) {
  const request = { method: "PUT", headers: { "content-type": "application/json" } };
  const response = await fetch(`${dev}/dev/${path}`, { ...request, body: JSON.stringify(value) });
  assert(response.ok, await response.text());
}

/** Repeats `check` until it passes. */
async function eventually(check) {
  for (const deadline = Date.now() + PATIENCE_MS; ; await sleep(200)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

// Browsers treat these names like any other site on plain HTTP, and unlike localhost.
const args = ["--no-proxy-server", "--host-resolver-rules=MAP *.corner.test 127.0.0.1"];
const browser = await chromium.launch({ executablePath, args });
const page = await openPage({ viewport: { width: 1060, height: 660 } });
const context = page.context();

/** Opens a page with cookies of its own. */
async function openPage(options) {
  const own = await browser.newContext(options);
  own.setDefaultTimeout(PATIENCE_MS);
  own.on("weberror", error => assert.fail(error.error()));
  return own.newPage();
}

function button(name, tab) {
  return tab.getByRole("button", { name, exact: true });
}

/** Waits until the page has sent all changes, and shows the last response. */
function saved(tab) {
  return tab.locator("html:not(.saving)").waitFor();
}

/** Presses a button that changes the cart. */
async function change(name, tab = page) {
  await button(name, tab).click();
  await saved(tab);
}

/** Presses a button that leads to another page, and "Try again" if a busy cluster needs it. */
async function press(name, tab = page) {
  await Promise.all([tab.waitForEvent("load"), button(name, tab).click()]);
  if (await button("Try again", tab).count()) await press("Try again", tab);
}

/** Returns a function that clicks or taps where a button is now, whatever is there by then. */
async function aimAt(name, tab) {
  const { x, y } = await button(name, tab).evaluate(element => {
    element.scrollIntoView({ block: "center" });
    const { left, top, width, height } = element.getBoundingClientRect();
    return { x: left + width / 2, y: top + height / 2 };
  });
  const isPhone = tab.viewportSize().width === 390;
  return () => (isPhone ? tab.touchscreen.tap(x, y) : tab.mouse.click(x, y));
}

/** Hits one spot several times at once, and once more when the page shows their effect. */
async function hammer(name, times, tab) {
  const hit = await aimAt(name, tab);
  for (let n = 1; n < times; n++) await hit();
  await saved(tab);
  await hit();
  await saved(tab);
}

/** Presses all these buttons before the shop gets the first change. */
async function changeAtOnce(names, tab) {
  const released = Promise.withResolvers();
  const hold = route => released.promise.then(() => route.continue());
  await tab.route("**/{add,remove}", hold, { times: 1 });
  for (const name of names) await button(name, tab).click();
  released.resolve();
  await saved(tab);
}

async function add(product, size) {
  if (size) await page.getByLabel(`Size of ${product}`).selectOption(size);
  await change(`Add ${product}`);
}

async function logIn(tab = page, name = user) {
  await tab.getByLabel("Name").fill(name);
  await press("Log in", tab);
}

/** Repeats `check`, with a reload after each failure: on a busy machine, any read can time out. */
function reloadUntil(tab, check) {
  return eventually(async () => {
    try {
      await check();
    } catch (error) {
      await tab.reload();
      throw error;
    }
  });
}

async function linesOf(tab) {
  const lines = await tab.locator("#lines li:not([inert])").evaluateAll(rows =>
    rows.map(row => [row.querySelector("h3").firstChild.data, +row.querySelector("b").innerText]),
  );
  return Object.fromEntries(lines);
}

/** Asserts the cart's lines, and that the page has this alert, or none. */
function shows(expected, alert = /^$/, tab = page) {
  return reloadUntil(tab, async () => {
    assert.deepEqual(await linesOf(tab), expected);
    assert.match((await tab.getByRole("alert").allInnerTexts()).join(" "), alert);
  });
}

async function openConfirmation(tab) {
  await tab.goto(`${shop}/checkout`);
  await reloadUntil(tab, async () => assert(await button("Place order", tab).count()));
}

/** Confirms the order on this page, and asserts its receipt. */
async function order(receipt, tab = page) {
  await tab.getByLabel("I agree to pay").check();
  await press("Place order", tab);
  await reloadUntil(tab, async () =>
    assert.match((await tab.getByRole("status").allInnerTexts()).join(), receipt),
  );
}

/** Waits until the cluster is healthy and has handed off its hints. */
function settles() {
  return eventually(async () => {
    const { healthy, nodes } = await (await fetch(`${dev}/v1/status`)).json();
    const isSettled = node => node.hints === 0 && node.suspects.length === 0;
    assert(healthy && nodes.every(isSettled), JSON.stringify(nodes));
  });
}

/** Reloads until the store has the lines by itself, without the help of the session. */
async function settlesOn(expected) {
  await settles();
  await context.clearCookies({ name: "corner-shop-session" });
  await page.goto(shop);
  await shows(expected);
}

/** Asserts that the page fits its screen, and saves it in both colour schemes if asked to. */
async function picture(name, tab = page) {
  const width = await tab.evaluate(() => document.documentElement.scrollWidth);
  assert.equal(width, tab.viewportSize().width);
  for (const colorScheme of pictures ? ["dark", "light"] : []) {
    await tab.emulateMedia({ colorScheme });
    await tab.screenshot({ path: `${pictures}/${name}-${colorScheme}.png`, fullPage: true });
  }
}

function step(name) {
  console.log(`${process.uptime().toFixed(0).padStart(3)} s  ${name}`);
}

/** Returns the names of a cart's owners. A node that stalls for seconds can refuse with a 503. */
async function ownersOf(cart) {
  const response = await eventually(async () => {
    const attempt = await fetch(`${dev}/v1/copies/carts/${cart}`);
    if (attempt.status === 503) assert.fail(await attempt.text());
    return attempt;
  });
  if (!response.ok) assert.fail(await response.text());
  const { copies } = await response.json();
  return copies.slice(0, 3).map(copy => copy.name);
}

/** Returns a name whose notes have the owners of its cart, so that an outage takes both. */
async function unluckyName() {
  for (let suffix = ""; ; suffix += "a") {
    for (const name of ["zoe", "eva", "ivy", "kim", "leo", "max", "mia", "sam", "sue", "tom"]) {
      const cart = `user-${name}${suffix}`;
      const both = new Set([...await ownersOf(cart), ...await ownersOf(`notes-${cart}`)]);
      if (both.size === 3) return name + suffix;
    }
  }
}

const user = await unluckyName();
const owners = await ownersOf(`user-${user}`);
const others = ["n1", "n2", "n3", "n4", "n5"].filter(name => !owners.includes(name));
const shop = await startShop([...owners, ...others]);
const limits = { timeoutMs: 1000 * ATTEMPT_SECONDS, deadlineMs: PATIENCE_MS };
const phone = new Cart(new Client(owners.map(nodeUrl), limits), `user-${user}`);
const incomplete = /^Some of our servers are unreachable.* removing them cancels no order/;

step("a guest picks sizes, submits a form twice, and changes quantities");
await page.goto(shop);
await picture("empty");
await add("Linen shirt", "M");
await add("Linen shirt", "L");
assert.equal(await page.getByLabel("Size of Linen shirt").inputValue(), "L");
const milk = page.locator("form", { has: page.getByLabel("Add Oat milk") });
const form = await milk.evaluate(element => Object.fromEntries(new FormData(element)));
const submit = () => eventually(async () =>
  assert((await context.request.post(`${shop}/add`, { form })).ok()),
);
await Promise.all([submit(), submit()]);
await shows({ "Linen shirt (M)": 1, "Linen shirt (L)": 1, "Oat milk": 1 });
for (const name of ["One more Oat milk", "One more Oat milk", "One fewer Linen shirt (L)"]) {
  await change(name);
}
await shows({ "Linen shirt (M)": 1, "Oat milk": 3 });
await picture("guest");

step("another site's form, or one with a forged cookie, changes nothing");
const visitor = (await context.cookies()).find(cookie => cookie.name.includes("visitor"));
const cookie = `${visitor.name}=${visitor.value}`;
for (const headers of [{ cookie: `${cookie}0` }, { cookie, "sec-fetch-site": "same-site" }]) {
  const body = new URLSearchParams({ ...form, sku: "tea" });
  const forged = await fetch(`${shop}/add`, { method: "POST", headers, body, redirect: "manual" });
  assert.equal(forged.headers.get("location"), "/?notice=outdated");
  assert.equal(forged.headers.get("set-cookie"), null);
}

step("logging in merges the guest cart");
const markup = '"><b>tea';
await phone.add("milk");
await phone.add(markup, 1, { size: markup });
await logIn();
await settlesOn({ "Linen shirt (M)": 1, "Oat milk": 4, [`${markup} (${markup})`]: 1 });
await change(`Remove ${markup} (${markup})`);

step("two owners are down");
for (const name of owners.slice(0, 2)) await put(`faults/${name}`, "kill");
await add("Green tea");
await add("Green tea");
await shows({ "Linen shirt (M)": 1, "Oat milk": 4, "Green tea": 2 }, incomplete);

step("all three owners are down");
await put(`faults/${owners[2]}`, "kill");
await change("One fewer Green tea");
await add("Wool socks", "S");
// The fallbacks store the whole cart, which an owner sent them with the previous changes.
const cart = { "Linen shirt (M)": 1, "Oat milk": 4, "Green tea": 1, "Wool socks (S)": 1 };
await shows(cart, incomplete);
await picture("three-down");

step("a login on a tablet succeeds meanwhile, and its guest cart is merged after logout");
const tablet = await openPage();
await tablet.goto(shop);
await change("Add Green tea", tablet);
await logIn(tablet);
await tablet.getByText(`Hello, ${user}`).waitFor();
const pending = tablet.getByRole("region", { name: "From before you logged in" });
// A degraded read can miss the note that names the guest cart.
await reloadUntil(tablet, async () =>
  assert.match((await pending.allInnerTexts()).join(), /1 × Green tea/),
);
assert.equal(await pending.getByRole("button").count(), 0);
await picture("merge-pending", tablet);
await press("Log out", tablet);
for (const name of owners) await put(`faults/${name}`, "heal");
cart["Green tea"] = 2;
await settlesOn(cart);

step("the shop is cut off from the owners, where the phone adds milk");
await page.goto(await startShop(others));
await add("Wool socks", "S");
await settles();
await put("split", others);
await phone.add("milk");
await add("Linen shirt", "L");
// This side stores only the new shirt. One pair of socks comes from the session.
await shows({ "Linen shirt (L)": 1, "Wool socks (S)": 1 }, incomplete);
await page.getByRole("listitem").filter({ hasText: "socks" }).getByText("syncing").waitFor();
await picture("split");
await put("split", []);
await settlesOn({ ...cart, "Oat milk": 5, "Wool socks (S)": 2, "Linen shirt (L)": 1 });

step("two tabs check out");
const tab = await context.newPage();
for (const each of [page, tab]) await openConfirmation(each);
for (const each of [page, tab]) await order(/order 1:\n5 × Oat milk at €2.40\n/, each);
await settlesOn({});

step("the owners are killed, and the tablet's session still has milk that was ordered elsewhere");
await logIn(tablet);
await change("Add Oat milk", tablet);
await settlesOn({ "Oat milk": 1 });
await change("One more Oat milk");
await settlesOn({ "Oat milk": 2 });
await openConfirmation(page);
await order(/order 2:\n2 × Oat milk/);
await settles();
for (const name of owners) await put(`faults/${name}`, "kill");
await shows({ "Oat milk": 1 }, incomplete, tablet);
await change("One more Oat milk", tablet);
await shows({ "Oat milk": 2 }, incomplete, tablet);
for (const name of owners) await put(`faults/${name}`, "heal");
// Only the new piece can be ordered.
await settlesOn({ "Oat milk": 1 });

step("a new visitor's slower tab arrives after her first addition, and both tabs work");
const [fast, newcomer] = [await openPage(), await openPage()];
await newcomer.goto(shop);
await fast.goto(shop);
const slowPage = await newcomer.context().request.get(shop);
await change("Add Green tea", fast);
await fast.context().addCookies(await newcomer.context().cookies());
const slow = await fast.context().newPage();
await slow.route(shop, route => route.fulfill({ response: slowPage }), { times: 1 });
await slow.goto(shop);
await change("Add Oat milk", slow);
await shows({ "Green tea": 1, "Oat milk": 1 }, /^$/, slow);
for (const each of [tablet, fast, newcomer]) await each.context().close();

const PHONE = { viewport: { width: 390, height: 800 }, isMobile: true, hasTouch: true };
const [FEWER, MORE] = ["One fewer Green tea", "One more Green tea"];

/** Logs in on a phone, and returns its tab and another device's client of the cart. */
async function openAccount(name, skus) {
  const device = new Cart(phone.client, `user-${name}`);
  for (const sku of skus) await device.add(sku);
  const tab = await openPage(PHONE);
  await tab.goto(shop);
  await logIn(tab, name);
  return [tab, device];
}

function decorationOf(name, tab) {
  const heading = tab.locator("#lines li[inert] h3", { hasText: name });
  return heading.evaluate(element => getComputedStyle(element).textDecorationLine);
}

async function queuedClicksEachTakeAPieceOfTheirOwn() {
  const [tab] = await openAccount("queued", ["tea"]);
  await shows({ "Green tea": 1 }, /^$/, tab);
  await changeAtOnce([FEWER, MORE, FEWER], tab);
  await shows({}, /^$/, tab);
  await change("Add Green tea", tab);
  await shows({ "Green tea": 1 }, /^$/, tab);
  await changeAtOnce(["Add Oat milk", "Add Green tea", FEWER, FEWER, FEWER, MORE], tab);
  await shows({ "Green tea": 1, "Oat milk": 1 }, /^$/, tab);
}

async function removalTakesOnlyWhatThePageShowedOrQueued() {
  const [tab, device] = await openAccount("unseen", ["tea"]);
  await shows({ "Green tea": 1 }, /^$/, tab);
  await device.add("tea", 2);
  await changeAtOnce(["Add Oat milk", MORE, "Remove Green tea"], tab);
  await shows({ "Green tea": 2, "Oat milk": 1 }, /^$/, tab);
}

async function lineThatAnotherDeviceRemovedKeepsItsPlace() {
  const [tab, device] = await openAccount("moved", ["milk", "tea"]);
  await shows({ "Oat milk": 1, "Green tea": 1 }, /^$/, tab);
  const milk = (await device.read()).items.find(line => line.sku === "milk");
  await device.change({ remove: milk.add_ids });
  await hammer(MORE, 2, tab);
  await shows({ "Green tea": 3 }, /^$/, tab);
}

async function lineThatADegradedReadLacksIsNotCrossedOut() {
  const [tab] = await openAccount("outage", ["milk", "tea", "tea", "tea"]);
  await settles();
  await shows({ "Oat milk": 1, "Green tea": 3 }, /^$/, tab);
  await change("Remove Oat milk", tab);
  const isDegraded = await tab.getByText(incomplete).count();
  assert.equal(await decorationOf("Oat milk", tab), isDegraded ? "none" : "line-through");
  await settles();

  const owners = await ownersOf("user-outage");
  for (const name of owners) await put(`faults/${name}`, "kill");
  await changeAtOnce([FEWER, FEWER], tab);
  const decoration = await decorationOf("Green tea", tab);
  assert(await tab.locator("#lines").getByText("€19.50").isHidden(), "the price is out of date");
  await picture("lacking", tab);
  for (const name of owners) await put(`faults/${name}`, "heal");
  await settles();
  assert.equal(decoration, "none");
  await shows({ "Green tea": 1 }, /^$/, tab);
}

async function siblingHostOnPlainHttpCannotLogAVisitorIn() {
  const url = shop.replace("127.0.0.1", "shop.corner.test");
  const sibling = createServer((_request, response) => {
    response.setHeader("content-type", "text/html");
    response.end(`<form method="post" action="${url}/login"><input name="user" value="other">
      <input name="cart" value="guest-"><button>Go</button></form>`);
  });
  await once(sibling.listen(0, "127.0.0.1"), "listening");
  const tab = await openPage();
  await tab.goto(url);
  await change("Add Green tea", tab);
  for (const host of ["blog.corner.test", "shop.corner.test"]) {
    await tab.goto(`http://${host}:${sibling.address().port}`);
    await press("Go", tab);
    assert.match(await tab.locator("footer").innerText(), /out of date/);
  }
  await logIn(tab, "herself");
  await tab.getByText("Hello, herself").waitFor();
  await shows({ "Green tea": 1 }, /^$/, tab);
}

async function cookiesOfOtherProgramsStay() {
  const tab = await openPage();
  const names = ["session", "visitor", "visitor_id"];
  await tab.context().addCookies(names.map(name => ({ name, value: "theirs", url: shop })));
  await tab.goto(shop);
  await change("Add Green tea", tab);
  const theirs = (await tab.context().cookies()).filter(each => each.value === "theirs");
  assert.deepEqual(theirs.map(each => each.name).sort(), names);
}

async function additionWithoutJavaScriptReturnsToItsProduct() {
  const tab = await openPage({ ...PHONE, javaScriptEnabled: false });
  await tab.goto(shop);
  await press("Add Oat milk", tab);
  const { y } = await button("Add Oat milk", tab).boundingBox();
  assert(y >= 0 && y < PHONE.viewport.height, `the button is at ${y}`);
}

for (const test of [
  queuedClicksEachTakeAPieceOfTheirOwn,
  removalTakesOnlyWhatThePageShowedOrQueued,
  lineThatAnotherDeviceRemovedKeepsItsPlace,
  lineThatADegradedReadLacksIsNotCrossedOut,
  siblingHostOnPlainHttpCannotLogAVisitorIn,
  cookiesOfOtherProgramsStay,
  additionWithoutJavaScriptReturnsToItsProduct,
]) {
  step(test.name);
  await test();
  for (const each of browser.contexts()) await each.close();
}

for (const [screen, options] of [["wide", {}], ["narrow", PHONE]]) {
  step(`each quick click counts once, and for its own button, on a ${screen} screen`);
  const tab = await openPage(options);
  await tab.goto(shop);
  const devtools = await tab.context().newCDPSession(tab);
  await devtools.send("Emulation.setCPUThrottlingRate", { rate: 4 });
  await tab.getByLabel("Name").fill(screen);
  const hitLogIn = await aimAt("Log in", tab);
  await press("Log in", tab);
  await hitLogIn();
  await tab.getByLabel("Size of Wool socks").selectOption("M");
  for (const product of ["Oat milk", "Wool socks", "Green tea"]) {
    await hammer(`Add ${product}`, 4, tab);
  }
  assert.equal(await tab.getByLabel("Size of Wool socks").inputValue(), "M");
  await shows({ "Oat milk": 4, "Wool socks (M)": 4, "Green tea": 4 }, /^$/, tab);
  await hammer("One fewer Green tea", 3, tab);
  await hammer("One more Wool socks (M)", 3, tab);
  await hammer("Remove Oat milk", 3, tab);
  await shows({ "Wool socks (M)": 7, "Green tea": 1 }, /^$/, tab);
  await picture(`removed-${screen}`, tab);

  step("the page shows a change without a reload, and keeps the focus");
  let socks = 7;
  await reloadUntil(tab, async () => {
    await button("One more Wool socks (M)", tab).press("Enter");
    await saved(tab);
    socks += 1;
    assert.equal((await linesOf(tab))["Wool socks (M)"], socks);
  });
  assert.equal(await tab.locator(":focus").innerText(), "+");

  step("an addition whose response is lost counts once, and the checkout waits for it");
  const restored = Promise.withResolvers();
  await tab.route("**/add", async route => {
    await route.fetch({ maxRedirects: 0 });
    await route.abort();
    await tab.route("**/add", retry => restored.promise.then(() => retry.continue()), { times: 1 });
  }, { times: 1 });
  await button("Add Green tea", tab).click();
  await tab.getByText("still trying to save").waitFor();
  await picture(`unsaved-${screen}`, tab);
  await button("Check out", tab).click();
  restored.resolve();
  await tab.waitForURL("**/checkout?");
  await openConfirmation(tab);
  await tab.getByText("2 × Green tea").waitFor();
  await picture(`confirmation-${screen}`, tab);

  step("no taps on one spot place an order");
  const hitOrder = await aimAt("Place order", tab);
  for (let n = 0; n < 3; n++) await hitOrder();
  await tab.locator("input:invalid:focus").waitFor();
  await order(new RegExp(`order 1:\n${socks} × Wool socks.*\n2 × Green tea`), tab);
  await picture(`ordered-${screen}`, tab);
  await tab.context().close();
}

step("the shop: all is as it should be");
await browser.close();
process.exit();
