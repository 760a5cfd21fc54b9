// The example shop in a browser, while the owners of the shopper's cart are killed and cut off,
// and then with double clicks and outdated tabs.
// Arguments: the browser, the port of `cartwheel dev`, the shop's directory, and optionally a
// directory for screenshots.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

const [executablePath, port, directory, pictures] = process.argv.slice(2);
const { Cart, Client } = await import(`${directory}/cartwheel.mjs`);
const dev = `http://127.0.0.1:${Number(port) + 79}`;
const nodeUrl = name => `http://127.0.0.1:${Number(port) + 79 + Number(name.slice(1))}`;

/** Starts a copy of the shop that uses these nodes, and returns its URL. */
async function startShop(nodes) {
  const command = [`${directory}/shop.py`, "--port", "0", ...nodes.map(nodeUrl)];
  const shop = spawn("python3", command, { env: { ...process.env, SHOP_SECRET: "test" } });
  let log = "";
  shop.stderr.on("data", data => (log += data));
  process.on("exit", status => {
    shop.kill();
    if (status !== 0) console.error(log);
  });
  const [line] = await once(shop.stdout, "data", { signal: AbortSignal.timeout(30_000) });
  return String(line).match(/http\S+/)[0];
}

async function put(path, value) {
  const request = { method: "PUT", headers: { "content-type": "application/json" } };
  const response = await fetch(`${dev}/dev/${path}`, { ...request, body: JSON.stringify(value) });
  assert(response.ok, await response.text());
}

/** Repeats `check` until it passes. */
async function eventually(check) {
  for (const deadline = Date.now() + 60_000; ; await sleep(200)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

const browser = await chromium.launch({ executablePath });
const page = await openPage({ viewport: { width: 1060, height: 660 } });
const context = page.context();

/** Opens a page with cookies of its own. `changedAt` is when it last appeared or was submitted. */
async function openPage(options) {
  const own = await browser.newContext(options);
  own.setDefaultTimeout(60_000);
  await own.addInitScript(() => {
    for (const type of ["pageshow", "submit"]) {
      addEventListener(type, event => (window.changedAt = event.timeStamp));
    }
  });
  return own.newPage();
}

function button(name, tab) {
  return tab.getByRole("button", { name, exact: true });
}

/** Clicks or taps a button, late enough not to be part of a double click. */
async function click(name, tab) {
  await tab.waitForFunction(() => performance.now() > window.changedAt + 510, {}, { polling: 20 });
  await (isPhone(tab) ? button(name, tab).tap() : button(name, tab).click());
}

function isPhone(tab) {
  return tab.viewportSize().width === 390;
}

async function press(name, tab = page) {
  await Promise.all([tab.waitForEvent("load"), click(name, tab)]);
}

// The clicks of a pair carry their own times, so that a busy machine cannot delay them. These are
// in the future, because a page cannot represent a time before its own start.
let pairMs = Date.now() + 3_600_000;

/**
 * Presses the button `first`, and `delayMs` later the button `second`, which is moved under the
 * pointer. Returns whether that "submitted" its form, or was "ignored".
 */
async function clickTwice(first, second, delayMs, tab, loads = true) {
  await button(first, tab).scrollIntoViewIfNeeded();
  const box = await button(first, tab).boundingBox();
  const point = { x: box.x + box.width / 2, y: box.y + box.height / 2 };
  const devtools = await tab.context().newCDPSession(tab);
  function clickAt(ms) {
    const timestamp = ms / 1000;
    const touch = (type, touchPoints) =>
      devtools.send("Input.dispatchTouchEvent", { type, touchPoints, timestamp });
    const left = { ...point, timestamp, button: "left", clickCount: 1 };
    const mouse = type => devtools.send("Input.dispatchMouseEvent", { type, ...left });
    if (isPhone(tab)) return Promise.all([touch("touchStart", [point]), touch("touchEnd", [])]);
    return Promise.all([mouse("mousePressed"), mouse("mouseReleased")]);
  }

  pairMs += 10_000;
  await Promise.all([tab.waitForEvent(loads ? "load" : "console"), clickAt(pairMs)]);
  await button(second, tab).evaluate((element, { x, y }) => {
    element.style = `position: fixed; left: ${x}px; top: ${y}px; translate: -50% -50%`;
    element.addEventListener("click", () => (window.outcome = "ignored"));
    element.form.addEventListener("submit", event => {
      window.outcome = "submitted";
      event.preventDefault();
    });
  }, point);
  await clickAt(pairMs + delayMs);
  return (await tab.waitForFunction(() => window.outcome)).jsonValue();
}

async function add(product, size) {
  if (size) await page.getByLabel(`Size of ${product}`).selectOption(size);
  await press(`Add ${product}`);
}

async function set(line, quantity, tab = page) {
  await tab.getByLabel(`Quantity of ${line}`).fill(String(quantity));
  await press(`Update ${line}`, tab);
}

async function logIn(tab = page, user = "zoe") {
  await tab.getByLabel("Name").fill(user);
  await press("Log in", tab);
}

/** Asserts the cart's lines, and that the page has this alert, or none. */
async function shows(expected, alert = /^$/, tab = page) {
  const lines = await tab.getByRole("spinbutton").evaluateAll(inputs =>
    inputs.map(input => [input.ariaLabel.replace("Quantity of ", ""), Number(input.value)]),
  );
  assert.deepEqual(Object.fromEntries(lines), expected);
  assert.match((await tab.getByRole("alert").allInnerTexts()).join(" "), alert);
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
  await eventually(async () => {
    await context.clearCookies({ name: "session" });
    await page.goto(shop);
    await shows(expected);
  });
}

async function picture(name, tab = page) {
  if (pictures) await tab.screenshot({ path: `${pictures}/${name}.png`, fullPage: true });
}

function step(name) {
  console.log(`${process.uptime().toFixed(0).padStart(3)} s  ${name}`);
}

async function ownersOf(cart) {
  const { copies } = await (await fetch(`${dev}/v1/copies/carts/${cart}`)).json();
  return copies.slice(0, 3).map(copy => copy.name);
}

const owners = await ownersOf("user-zoe");
const others = ["n1", "n2", "n3", "n4", "n5"].filter(name => !owners.includes(name));
const shop = await startShop([...owners, ...others]);
const phone = new Cart(new Client(owners.map(nodeUrl)), "user-zoe");
const incomplete = /^Your cart may be incomplete, and its items and quantities out of date/;

step("a guest picks sizes, submits a form twice, and sets 2 to 3 in two tabs");
await page.goto(shop);
await picture("empty");
await add("Linen shirt", "M");
await add("Linen shirt", "L");
const milk = page.locator("form", { has: page.getByLabel("Add Oat milk") });
const form = await milk.evaluate(element => Object.fromEntries(new FormData(element)));
await Promise.all([1, 2].map(() => context.request.post(`${shop}/add`, { form })));
await page.reload();
await add("Oat milk");
await shows({ "Linen shirt (M)": 1, "Linen shirt (L)": 1, "Oat milk": 2 });
const tab = await context.newPage();
await tab.goto(shop);
await set("Oat milk", 3, tab);
await set("Oat milk", 3);
await press("Remove Linen shirt (L)");
await shows({ "Linen shirt (M)": 1, "Oat milk": 3 });
await picture("guest");

step("an old page adds again, also after its addition was removed");
const old = await context.newPage();
const html = await (await context.request.get(shop)).text();
const policy = (await context.request.get(shop)).headers()["content-security-policy"];
// The same page every time, as from the browser's cache.
const cached = { contentType: "text/html", headers: { "content-security-policy": policy } };
await old.route(`${shop}/old`, route => route.fulfill({ ...cached, body: html }));
for (const quantity of [1, 2, 1]) {
  await old.goto(`${shop}/old`);
  await press("Add Green tea", old);
  await page.reload();
  await shows({ "Linen shirt (M)": 1, "Oat milk": 3, "Green tea": quantity });
  if (quantity === 2) await press("Remove Green tea");
}
await press("Remove Green tea");
await old.close();

step("a forged form or cookie changes nothing");
const tea = { ...form, sku: "tea" };
await context.request.post(`${shop}/add`, { form: { ...tea, csrf: "forged" } });
const visitor = (await context.cookies()).find(cookie => cookie.name.startsWith("visitor"));
const headers = { cookie: `${visitor.name}=${visitor.value}0` };
const body = new URLSearchParams(tea);
const forged = await fetch(`${shop}/add`, { method: "POST", headers, body, redirect: "manual" });
assert.equal(forged.headers.get("location"), "/?notice=outdated");
assert.equal(forged.headers.get("set-cookie"), null);

step("logging in merges the guest cart");
const markup = '"><b>tea';
await phone.add("milk");
await phone.add(markup, 1, { size: markup });
await logIn();
await settlesOn({ "Linen shirt (M)": 1, "Oat milk": 4, [`${markup} (${markup})`]: 1 });
await press(`Remove ${markup} (${markup})`);

step("two owners are down");
for (const name of owners.slice(0, 2)) await put(`faults/${name}`, "kill");
await add("Green tea");
await set("Green tea", 2);
await shows({ "Linen shirt (M)": 1, "Oat milk": 4, "Green tea": 2 }, incomplete);

step("all three owners are down");
await put(`faults/${owners[2]}`, "kill");
await add("Wool socks", "S");
await set("Green tea", 1);
// The fallbacks store the whole cart, which an owner sent them with the previous changes.
const cart = { "Linen shirt (M)": 1, "Oat milk": 4, "Green tea": 1, "Wool socks (S)": 1 };
await shows(cart, incomplete);
await picture("three-down");

step("a login on a tablet succeeds meanwhile, and its guest cart is merged after logout");
const tablet = await openPage();
await tablet.goto(shop);
await press("Add Green tea", tablet);
await logIn(tablet);
await tablet.getByText("Hello, zoe").waitFor();
const pending = tablet.getByRole("region", { name: "From before you logged in" });
// A degraded read can miss the note that names the guest cart.
await eventually(async () => {
  await tablet.reload();
  assert.match((await pending.allInnerTexts()).join(), /1 × Green tea/);
});
assert.equal(await pending.getByRole("button").count(), 0);
await picture("merge-pending", tablet);
await press("Log out", tablet);
for (const name of owners) await put(`faults/${name}`, "heal");
cart["Green tea"] = 2;
await settlesOn(cart);

step("the shop is cut off from the owners, where the phone adds milk");
await page.goto(await startShop(others));
await set("Wool socks (S)", 2);
await put("split", others);
await phone.add("milk");
await add("Linen shirt", "L");
// This side stores only the new shirt. The socks come from the session.
await shows({ "Linen shirt (L)": 1, "Wool socks (S)": 2 }, incomplete);
await page.getByRole("listitem").filter({ hasText: "socks" }).getByText("syncing").waitFor();
await picture("split");
await page.setViewportSize({ width: 390, height: 800 });
assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
await picture("phone");
await page.setViewportSize({ width: 1060, height: 660 });
await put("split", []);
await settlesOn({ ...cart, "Oat milk": 5, "Wool socks (S)": 2, "Linen shirt (L)": 1 });

step("two tabs check out");
await tab.goto(shop);
for (const each of [page, tab]) {
  await press("Check out", each);
  assert.match(await each.getByRole("status").innerText(), /order 1:\n5 × Oat milk at €2.40\n/);
}
await shows({});
await picture("ordered");

step("the owners are killed, and the tablet's session still has milk that was ordered elsewhere");
// One owner of the buyer's notes must survive.
let buyer = "a";
const ownersOfBuyer = async prefix => new Set(await ownersOf(`${prefix}user-${buyer}`));
while ((await ownersOfBuyer("notes-")).isSubsetOf(await ownersOfBuyer(""))) buyer += "a";
await logIn(tablet, buyer);
await press("Add Oat milk", tablet);
await press("Log out");
await logIn(page, buyer);
await press("Check out");
await settles();
const killed = await ownersOfBuyer("");
for (const name of killed) await put(`faults/${name}`, "kill");
await set("Oat milk", 2, tablet);
await shows({}, /^That item may already be ordered.* Your cart may be incomplete/, tablet);
const held = tablet.getByRole("region", { name: "Awaiting confirmation" });
assert.match(await held.innerText(), /× Oat milk/);
await picture("ordered-in-outage", tablet);
for (const name of killed) await put(`faults/${name}`, "heal");
await settlesOn({});

step("a new visitor's slower tab arrives after her first addition, and both tabs work");
const [fast, newcomer] = [await openPage(), await openPage()];
await newcomer.goto(shop);
await fast.goto(shop);
const slowPage = await newcomer.context().request.get(shop);
await press("Add Green tea", fast);
await fast.context().addCookies(await newcomer.context().cookies());
const slow = await fast.context().newPage();
await slow.route(shop, route => route.fulfill({ response: slowPage }), { times: 1 });
await slow.goto(shop);
await press("Add Oat milk", slow);
await shows({ "Green tea": 1, "Oat milk": 1 }, /^$/, slow);

step("deliberate clicks and keys count, however quick");
for (const action of ["click", "press"]) {
  for (const product of ["Linen shirt", "Wool socks", "Green tea", "Oat milk"]) {
    const target = button(`Add ${product}`, fast);
    const done = action === "click" ? target.click() : target.press("Enter");
    await Promise.all([fast.waitForEvent("load"), done]);
  }
}
const all = { "Linen shirt (S)": 2, "Wool socks (S)": 2, "Green tea": 3, "Oat milk": 3 };
await shows(all, /^$/, fast);

const PHONE = { viewport: { width: 390, height: 800 }, isMobile: true, hasTouch: true };
for (const [user, options] of [["wide", {}], ["narrow", PHONE]]) {
  step(`the second click of a double click does nothing on a ${user} screen`);
  const tab = await openPage(options);
  const account = new Cart(phone.client, `user-${user}`);
  for (const sku of ["milk", "socks"]) await account.add(sku);
  await tab.goto(shop);
  await tab.getByLabel("Name").fill(user);
  for (const [first, second, delayMs, expected] of [
    ["Log in", "Log out", 120, "ignored"],
    ["Add Green tea", "Check out", 300, "ignored"],
    ["Remove Oat milk", "Remove Wool socks", 200, "ignored"],
    ["Add Green tea", "Add Green tea", 700, "submitted"],
  ]) {
    assert.equal(await clickTwice(first, second, delayMs, tab), expected, `${first}, ${second}`);
    await tab.reload();
  }
  await shows({ "Wool socks": 1, "Green tea": 2 }, /^$/, tab);

  // The page stays, as it does until a slow response arrives. The form is not really sent, because
  // Playwright would wait for that navigation.
  await button("Log out", tab).evaluate(element =>
    element.form.addEventListener("submit", event => console.log(event.preventDefault())),
  );
  assert.equal(await clickTwice("Log out", "Log out", 120, tab, false), "ignored");
  await tab.reload();

  step("a quantity that was only typed outlasts another line's Update, and stops a checkout");
  await tab.getByLabel("Quantity of Green tea").fill("1.0");
  await set("Wool socks", 2, tab);
  await shows({ "Wool socks": 2, "Green tea": 1 }, /Please press Update/, tab);
  await click("Check out", tab);
  assert.equal(await tab.locator(":focus").getAttribute("aria-label"), "Quantity of Green tea");
  await picture(`unsaved-${user}`, tab);
  const width = await tab.evaluate(() => document.documentElement.scrollWidth);
  assert.equal(width, tab.viewportSize().width);
  await press("Update Green tea", tab);
  const outdated = await tab.context().newPage();
  await outdated.goto(shop);

  step("a double click places one order, and a reload does not repeat its notice");
  // Another device adds milk between the order and the next page, which can thus be checked out.
  await tab.route("**/checkout", async route => {
    const response = await route.fetch({ maxRedirects: 0 });
    await account.add("milk");
    await route.fulfill({ response });
  });
  assert.equal(await clickTwice("Check out", "Check out", 300, tab), "ignored");
  assert.match(await tab.getByRole("status").innerText(), /order 1:.*Total: €30.50$/s);
  await tab.reload();
  await shows({ "Oat milk": 1 }, /^$/, tab);
  assert.equal(await tab.getByRole("status").count(), 0);

  step("Remove on an outdated tab shows that the item was ordered");
  await press("Remove Green tea", outdated);
  await shows({ "Oat milk": 1 }, /^That item may already be ordered/, outdated);
  assert.match(await outdated.getByRole("group").innerText(), /1 × Green tea/);
  await picture(`too-late-${user}`, outdated);
  await tab.context().close();
}

step("the shop: all is as it should be");
await browser.close();
process.exit();
