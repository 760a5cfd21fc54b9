// The JavaScript client, against the cluster that tests/shop/run starts. It runs after clients.py,
// which has made the cluster refuse ids that are ten days old.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import * as cartwheel from "../../examples/shop/cartwheel.mjs";

const { Cart, CartwheelError, Client, canonical, deriveId, newId } = cartwheel;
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

test("attributes, derived ids and lines are those of the Python client", async () => {
  const attributes = { z: [null, { b: true, a: -2 }], 10: 'é"\n', 9: "", "😀": 1, "\uffee": 2 };
  const cart = new Cart(client, `cart/${newId()}`);
  await cart.add("shirt", 1, attributes);
  const program = `
import json, os, sys
from cartwheel import Cart, Client, canonical, derive_id
name, attributes = json.load(sys.stdin)
cart = Cart(Client(os.environ["NODES"].split(), os.environ["TOKEN"], "certs/ca.crt"), name)
cart.add("shirt", 2, attributes)
cart.set_quantity(cart.read()["items"][0], 3)
add_id = derive_id(2**41, "é", attributes)
print(json.dumps([canonical(attributes), add_id, *cart.sent.values()]))`;
  const input = JSON.stringify([cart.name, attributes]);
  const python = JSON.parse(execFileSync("python3", ["-X", "utf8", "-c", program], { input }));
  const id = deriveId(2 ** 41, "é", attributes);
  assert.deepEqual(await stored(cart), [3]);
  await cart.setQuantity((await cart.read()).items[0], 4);
  assert.deepEqual(python, [canonical(attributes), id, ...Object.values(cart.sent)]);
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
