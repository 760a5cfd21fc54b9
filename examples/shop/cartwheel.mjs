// A client for Cartwheel's HTTP API. It needs only Node.js 26: copy it into your project.
//
//   const client = new Client(["http://127.0.0.1:7480", "http://127.0.0.1:7481"]);
//   const cart = new Cart(client, "ann");
//   await cart.add("shirt", 2, { size: "M" });
//   await cart.setQuantity((await cart.read()).items[0], 3);
//
// cartwheel.py is the same client in Python.
import { createHash, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";

// The number of its own additions that a Cart remembers, so that they and its session token fit in
// the 4 KiB of response headers that nginx allows by default.
const MAX_SENT = 16;

/**
 * A failed request. If `unknown` is true, it may have taken effect, or may still.
 *
 * `code` is the API's error code, or "unreachable" if no node responded; `status` is then unset.
 * With "add_id_too_old", `floorMs` is the latest timestamp that is refused.
 */
export class CartwheelError extends Error {
  constructor(code, message, unknown = false, status, floorMs) {
    super(message.startsWith(`${code}: `) ? message : `${code}: ${message}`);
    Object.assign(this, { code, unknown, status, floorMs });
  }
}

/** Returns a version 7 UUID with this timestamp. The same arguments give the same id. */
export function deriveId(unixMs, ...parts) {
  const raw = Buffer.concat([Buffer.alloc(6), digest(parts)], 16);
  raw.writeUIntBE(unixMs, 0, 6);
  raw[6] = 0x70 | (raw[6] & 0x0f);
  raw[8] = 0x80 | (raw[8] & 0x3f);
  return raw.toString("hex").replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** Returns a random version 7 UUID. */
export function newId(unixMs = Date.now()) {
  return deriveId(unixMs, randomUUID());
}

/**
 * Sends requests to any of `nodes`, which are base URLs.
 *
 * `token` is an access token, which may keep the line ending of its file, and `caFile` the
 * certificate of a private CA. An attempt may take `timeoutMs`, and none starts more than
 * `deadlineMs` after the first. No error contains a token.
 */
export class Client {
  constructor(nodes, { token, caFile, timeoutMs = 3000, deadlineMs = 10_000 } = {}) {
    this.nodes = [...nodes];
    // This error does not quote the URL, which may have credentials. Others name the node.
    if (this.nodes.length === 0 || !this.nodes.every(isBaseUrl)) {
      throw new TypeError("the nodes must be a list of URLs of the form http[s]://HOST[:PORT]");
    }
    token = String(token ?? "").trim();
    if (/[^ -~]/.test(token)) throw new TypeError("the token must be one line of printable ASCII");
    this.headers = token ? { Authorization: `Bearer ${token}` } : {};
    this.ca = caFile && readFileSync(caFile);
    this.timeoutMs = timeoutMs;
    this.deadlineMs = deadlineMs;
    this.current = 0;
  }

  /**
   * Returns the `body` and the `headers` of the response, or throws CartwheelError.
   *
   * It tries each node up to twice, with the same bytes. After an unknown outcome it repeats only
   * reads, cart changes with ids, and conditional writes of atomic registers.
   */
  async request(method, path, body, headers) {
    // The node gives up a little earlier, so that it can still say whether it wrote anything.
    path += `${path.includes("?") ? "&" : "?"}timeout_ms=${Math.round(0.8 * this.timeoutMs)}`;
    const data = JSON.stringify(body);
    headers = { "Content-Type": "application/json", ...this.headers, ...headers };
    const canRepeat = isIdempotent(method, path, body, headers);
    const deadline = performance.now() + this.deadlineMs;
    const first = this.current;
    let unknown = false;
    for (let attempt = 0; ; attempt++) {
      const index = (first + attempt) % this.nodes.length;
      try {
        return await this.send(this.nodes[index], method, path, data, headers);
      } catch (error) {
        // The refusal of a retry says nothing about the attempts before it.
        unknown = error.unknown ||= unknown;
        // Another node may accept the request. After a 401, it may have a newer token file.
        if (![undefined, 401, 408].includes(error.status) && error.status < 500) throw error;
        this.current = (index + 1) % this.nodes.length;
        const isLast = attempt === 2 * this.nodes.length - 1 || performance.now() > deadline;
        if (isLast || (unknown && !canRepeat)) throw error;
        await sleep(20 * attempt);
      }
    }
  }

  /** Makes one attempt. */
  async send(node, method, path, data, headers) {
    const [transport, event] = /^https:/i.test(node) ? [https, "secureConnect"] : [http, "connect"];
    const signal = AbortSignal.timeout(this.timeoutMs);
    const options = { method, path, headers, signal, ca: this.ca, agent: false };
    let connected = false;
    let response, body;
    try {
      response = await new Promise((resolve, reject) => {
        const request = transport.request(node, options, resolve);
        request.on("socket", socket => socket.once(event, () => (connected = true)));
        request.on("error", reject).end(data);
      });
      body = await parse(response, path);
    } catch (error) {
      throw new CartwheelError("unreachable", `${node}: ${error.message}`, connected);
    }
    const status = response.statusCode;
    if (status === 200) return { body, headers: response.headers };
    const unknown = status >= 500 && status !== 503;
    throw new CartwheelError(body.code, body.error, unknown, status, body.floor_ms);
  }
}

/**
 * One shopper's session with one cart. Use it for one request at a time.
 *
 * To continue the session in another process, save `session` and `sent` after every call, even one
 * that failed. `session` is the token with which reads show this shopper's own changes. `sent` maps
 * the ids of her settings, and of her additions with an unknown outcome, to their lines.
 */
export class Cart {
  constructor(client, name, session, sent) {
    this.client = client;
    this.name = name;
    this.session = session;
    this.sent = { ...sent };
    this.path = `/v1/carts/${encodeURIComponent(name)}`;
  }

  /** Returns the cart as the API does. A strict read returns only what the owners store. */
  async read({ strict = false } = {}) {
    if (strict) return (await this.client.request("GET", `${this.path}?strict=true`)).body;
    return this.#request("GET", this.path);
  }

  /** Adds an item. Pass an `addId` if the call may be repeated: it then counts once. */
  async add(sku, quantity = 1, attributes, addId) {
    const addition = { sku, quantity, attributes: attributes ?? undefined };
    if (addId) await this.change({ add: [{ ...addition, add_id: addId }] });
    else await this.#changeWithNewId([], addition);
  }

  /** Sets the quantity of a line that `read` returned; 0 removes it. It is safe to repeat. */
  async setQuantity(line, quantity) {
    // JSON omits an undefined quantity, and the API's default is 1.
    if (!Number.isInteger(quantity) || quantity < 0) {
      throw new TypeError(`a quantity is a whole number from 0, not ${inspect(quantity)}`);
    }
    // Her larger setting, or an addition that arrives late, would change the new quantity.
    const own = Object.keys(this.sent).filter(addId => this.sent[addId] === lineKey(line));
    const remove = [...new Set([...line.add_ids, ...own])].sort();
    const setting = { sku: line.sku, quantity, attributes: line.attributes, setting: true };
    if (quantity !== 0) await this.#changeWithNewId(remove, setting);
    else if (remove.length > 0) await this.change({ remove });
  }

  /** Atomically removes these ids and makes these additions, each of which has an `add_id`. */
  async change({ remove = [], add = [], strict = false }) {
    const path = `${this.path}/changes${strict ? "?strict=true" : ""}`;
    try {
      await this.#request("POST", path, { remove, add });
    } catch (error) {
      // An id from a fast clock would make every later change of its line invalid too.
      if (error.code === "add_id_invalid") this.sent = {};
      else if (error.unknown) this.#remember(add);
      throw error;
    }
    // An acknowledged plain addition may be removed only from a page that has shown it.
    for (const addId of [...remove, ...add.map(each => each.add_id)]) delete this.sent[addId];
    this.#remember(add.filter(addition => addition.setting));
  }

  async #changeWithNewId(remove, addition) {
    try {
      await this.change({ remove, add: [{ ...addition, add_id: newId() }] });
    } catch (error) {
      // If an attempt may have succeeded, a second id could add the item twice.
      if (error.code !== "add_id_too_old" || error.unknown) throw error;
      // This machine's clock is behind.
      await this.change({ remove, add: [{ ...addition, add_id: newId(error.floorMs + 1) }] });
    }
  }

  #remember(additions) {
    for (const addition of additions) this.sent[addition.add_id] = lineKey(addition);
    this.sent = Object.fromEntries(Object.entries(this.sent).slice(-MAX_SENT));
  }

  async #request(method, path, body) {
    const headers = this.session ? { "Cartwheel-Session": this.session } : {};
    const response = await this.client.request(method, path, body, headers);
    this.session = response.headers["cartwheel-session"];
    return response.body;
  }
}

function isBaseUrl(node) {
  const url = URL.parse(node);
  return url && url.port !== "0" && /^https?:\/\/[^\s/?#@]+\/?$/i.test(node);
}

function isIdempotent(method, path, body, headers) {
  if (method === "GET") return true;
  if (path.startsWith("/v1/carts/")) {
    const additions = body?.sku === undefined ? (body?.add ?? []) : [body];
    return additions.every(addition => addition.add_id);
  }
  return Object.keys(headers).some(name => /^if-(none-)?match$/i.test(name));
}

/**
 * Returns the JSON of a node's response. Throws for any other response.
 *
 * A proxy can respond with any status, whether or not it has forwarded the request.
 */
async function parse(response, path) {
  const content = await text(response);
  let body;
  try {
    body = JSON.parse(content);
  } catch {
    body = null;
  }
  const status = response.statusCode;
  const has = name => Object.hasOwn(body ?? {}, name);
  let isOurs;
  if (status !== 200) {
    isOurs = ["code", "error"].every(name => typeof body?.[name] === "string");
  } else if (path.startsWith("/v1/carts/")) {
    isOurs = has("session") && "cartwheel-session" in response.headers;
  } else {
    isOurs = ["values", "version", "written", "keys"].some(has);
  }
  if (!isOurs) throw new Error(`the response, with status ${status}, is not Cartwheel's`);
  return body;
}

function lineKey(line) {
  return digest([line.sku, line.attributes ?? null]).toString("hex", 0, 4);
}

/** Hashes a JSON value, whatever the order of its keys. */
function digest(value) {
  const sortKeys = (_key, part) =>
    part?.constructor === Object
      ? Object.fromEntries(Object.keys(part).sort().map(key => [key, part[key]]))
      : part;
  return createHash("sha256").update(JSON.stringify(value, sortKeys)).digest();
}
