// The JavaScript client, against the cluster that `run` starts. It runs after clients.py,
// which has made the cluster refuse ids that are ten days old.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import http from "node:http";
import { createServer } from "node:net";
import { test } from "node:test";
import { inspect } from "node:util";
import * as cartwheel from "../../../examples/shop/cartwheel.mjs";

const { Cart, CartwheelError, Client, deriveId, newId } = cartwheel;
const nodes = process.env.NODES.split(" ");
const access = { token: process.env.TOKEN, caFile: "certs/ca.crt" };
const client = new Client(nodes, { ...access, timeoutMs: 10_000 });

/** Returns the quantities that all three replicas store, without a session. */
async function stored(cart) {
  const { body } = await client.request("GET", `${cart.path}?r=3`);
  return body.items.map(line => line.quantity);
}

/** Returns a client whose first response is lost. */
function lossy() {
  const faulty = new Client(nodes, access);
  faulty.send = async (...request) => {
    delete faulty.send;
    await Promise.allSettled([client.send(...request)]);
    throw new CartwheelError("unknown_outcome", "injected", true, 504);
  };
  return faulty;
}

/** Starts a server that gives every request the same response. Returns its URL and its count. */
async function stub(t, status, body) {
  const node = { requests: 0 };
  const server = http.createServer((request, response) => {
    node.requests++;
    request.resume().on("end", () => response.writeHead(status).end(body));
  });
  t.after(() => server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return Object.assign(node, { url: `http://127.0.0.1:${server.address().port}` });
}

const refusal = code => JSON.stringify({ code, error: "injected" });

test("derived ids and lines are those of the Python client", async () => {
  const attributes = { z: [null, { b: true, a: "😀" }], y: 'é"\n' };
  const cart = new Cart(client, `cart/${newId()}`);
  await cart.add("shirt", 1, attributes);
  const program = `
import json, os, sys
from cartwheel import Cart, Client, derive_id
name, attributes = json.load(sys.stdin)
cart = Cart(Client(os.environ["NODES"].split(), os.environ["TOKEN"], "certs/ca.crt"), name)
cart.add("shirt", 2, attributes)
cart.set_quantity(cart.read()["items"][0], 3)
print(json.dumps([derive_id(2**41, "é", attributes), *cart.sent.values()]))`;
  const input = JSON.stringify([cart.name, attributes]);
  const python = JSON.parse(execFileSync("python3", ["-X", "utf8", "-c", program], { input }));
  const id = deriveId(2 ** 41, "é", attributes);
  assert.deepEqual(await stored(cart), [3]);
  await cart.setQuantity((await cart.read()).items[0], 4);
  assert.deepEqual(python, [id, ...Object.values(cart.sent)]);
});

test("failover from a refusing node, at which the next request does not start", async t => {
  const refusals = { 401: "unauthorized", 500: "internal", 503: "unavailable" };
  for (const [status, code] of Object.entries(refusals)) {
    const node = await stub(t, Number(status), refusal(code));
    const cart = new Cart(new Client([node.url, ...nodes], access), newId());
    await cart.add("milk");
    await cart.add("milk");
    assert.deepEqual([await stored(cart), node.requests], [[2], 1]);
  }
});

test("a proxy's response is an unknown outcome, despite a later refusal", async t => {
  const refusing = await stub(t, 400, refusal("cart_full"));
  for (const status of [200, 302, 404, 503]) {
    for (const body of ["<html>", "null", "[]", '{"error":"busy"}', '{"version":1}']) {
      const proxy = await stub(t, status, body);
      const add = (...urls) => new Cart(new Client(urls), "ann").add("milk");
      await assert.rejects(add(proxy.url), { code: "unreachable", unknown: true });
      await assert.rejects(add(proxy.url, refusing.url), { code: "cart_full", unknown: true });
    }
  }
});

test("only an idempotent request is repeated after an unknown outcome", async t => {
  const [key, cart] = ["/v1/buckets/b/keys/k", "/v1/carts/ann"];
  const [plain, withId] = [{ sku: "tea" }, { sku: "tea", add_id: newId() }];
  const requests = [
    [2, "GET", key],
    [2, "PUT", key, 1, { "If-None-Match": "*" }],
    [2, "DELETE", key, undefined, { "if-match": '"1"' }],
    [2, "POST", `${cart}/items`, withId],
    [2, "POST", `${cart}/changes`, { remove: [newId()] }],
    [1, "PUT", key, 1],
    [1, "POST", `${cart}/items`, plain],
    [1, "POST", `${cart}/changes`, { add: [withId, plain] }],
  ];
  for (const [attempts, ...request] of requests) {
    const lost = await stub(t, 504, refusal("unknown_outcome"));
    const draining = await stub(t, 503, refusal("unavailable"));
    await assert.rejects(new Client([lost.url]).request(...request), { unknown: true });
    await assert.rejects(new Client([draining.url]).request(...request), { unknown: false });
    assert.deepEqual([lost.requests, draining.requests], [attempts, 2], request.join(" "));
  }
});

test("an error names its code once", () => {
  for (const message of ["no quorum", "unavailable: no quorum"]) {
    assert.equal(new CartwheelError("unavailable", message).message, "unavailable: no quorum");
  }
});

test("token and CA are required", async () => {
  const read = options => new Cart(new Client(nodes, options), "ann").read();
  await assert.rejects(read({ caFile: access.caFile }), { status: 401 });
  await assert.rejects(read({ token: access.token }), { code: "unreachable", unknown: false });
});

test("token may keep the line ending of its file", async () => {
  for (const ending of ["\n", "\r\n"]) {
    const options = { ...access, token: access.token + ending, timeoutMs: 10_000 };
    assert.deepEqual((await new Cart(new Client(nodes, options), newId()).read()).items, []);
  }
});

test("misplaced or malformed token is refused and not quoted", async () => {
  const secret = access.token;
  const isSafe = error => !inspect(error).includes(secret);
  assert.throws(() => new Client(nodes, { token: `${secret}\n${secret}` }), isSafe);
  assert.throws(() => new Client([`https://shop:${secret}@localhost`]), isSafe);
  await assert.rejects(new Cart(client, "ann", `${secret}\n`).read(), isSafe);
});

test("node's URL is checked when the client is created", () => {
  const urls = ["n1:80", "ftp://n1", "http://:80", "http://n1:x", "http://n1:65536", "http://n1/v"];
  for (const invalid of [[], nodes[0], ...urls.map(url => [...nodes, url])]) {
    assert.throws(() => new Client(invalid), /list of URLs/);
  }
  assert.equal(new Client(["http://n1", "https://[::1]:80/"]).nodes.length, 2);
});

test("failover from a dead and a silent node", async () => {
  const server = createServer().listen(0, "127.0.0.1").unref();
  await once(server, "listening");
  server.on("connection", socket => socket.unref());
  const [dead, silent] = ["http://127.0.0.1:1", `http://127.0.0.1:${server.address().port}`];
  const add = url => new Cart(new Client([url], { timeoutMs: 300 }), "ann").add("milk");
  await assert.rejects(add(dead), { code: "unreachable", unknown: false });
  await assert.rejects(add(silent), { code: "unreachable", unknown: true });
  const failing = new Client([dead, silent, ...nodes], { ...access, timeoutMs: 1000 });
  const cart = new Cart(failing, newId());
  await cart.add("milk");
  assert.deepEqual(await stored(cart), [1]);
});

test("retry counts once", async () => {
  const cart = new Cart(lossy(), newId());
  await cart.add("milk", 2);
  assert.deepEqual(await stored(cart), [2]);
});

test("old id is replaced only if it was never used", async t => {
  const past = Date.now() - 20 * 86_400_000;
  t.mock.method(Date, "now", () => past);
  const cart = new Cart(client, newId());
  await cart.add("milk");
  const code = "add_id_too_old";
  await assert.rejects(new Cart(lossy(), cart.name).add("tea"), { code, unknown: true });
  await assert.rejects(cart.add("tea", 1, null, newId()), { code, unknown: false });
  assert.deepEqual(await stored(cart), [1]);
  const { floorMs } = await cart.add("tea", 1, null, newId()).catch(error => error);
  const [renewed] = (await cart.read()).items[0].add_ids;
  assert.equal(renewed.slice(0, 13), newId(floorMs + 1).slice(0, 13));
});

test("outdated page spares an acknowledged addition, even one that was retried", async () => {
  const cart = new Cart(client, newId());
  await cart.add("milk", 2);
  const [line] = (await cart.read()).items;
  const addId = newId();
  cart.client = Object.assign(lossy(), { deadlineMs: 0 });
  await assert.rejects(cart.add("milk", 1, null, addId), { unknown: true });
  cart.client = client;
  await cart.add("milk", 1, null, addId);
  await cart.setQuantity(line, 0);
  assert.deepEqual(await stored(cart), [1]);
});

test("setting cancels the session's own setting, and an addition that arrives late", async () => {
  const cart = new Cart(client, newId());
  await cart.add("milk", 2);
  const [line] = (await cart.read()).items;
  await cart.setQuantity(line, 9);
  let delayed;
  cart.client = new Client(nodes, access);
  cart.client.send = (...request) => {
    delayed = request;
    throw new CartwheelError("unreachable", "injected", true);
  };
  await assert.rejects(cart.add("milk"), { unknown: true });
  const resumed = new Cart(client, cart.name, cart.session, cart.sent);
  await resumed.setQuantity(line, 5);
  await client.send(...delayed);
  assert.deepEqual(await stored(cart), [5]);
  await resumed.setQuantity(line, 0);
  assert.deepEqual(await stored(cart), []);
});

test("quantity that is not a whole number changes nothing", async () => {
  const cart = new Cart(client, newId());
  await cart.add("milk", 5);
  const [line] = (await cart.read()).items;
  for (const quantity of [undefined, null, NaN, "", "3", 1.5, -1]) {
    await assert.rejects(cart.setQuantity(line, quantity), TypeError);
  }
  assert.deepEqual(await stored(cart), [5]);
});

test("id from a fast clock does not block its line", async () => {
  const cart = new Cart(lossy(), newId());
  const adding = cart.add("milk", 1, null, newId(Date.now() + 86_400_000));
  await assert.rejects(adding, { code: "add_id_invalid", unknown: true });
  await cart.setQuantity({ sku: "milk", add_ids: [] }, 3);
  assert.deepEqual(await stored(cart), [3]);
});

test("only a sloppy read presents the session", async () => {
  const cart = new Cart(client, newId(), "corrupt");
  assert.equal((await cart.read({ strict: true })).session, "complete");
  assert.equal((await cart.read()).session, "invalid");
  assert.equal((await cart.read()).session, "complete");
});
