// The console on a node's own port, with TLS and tokens, in a cluster of two nodes.
// Arguments: the browser, the binary, n1's HTTP port, and n2's process id.
import assert from "node:assert";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { chromium } from "playwright-core";

const [executablePath, binary, port, n2] = process.argv.slice(2);
await using browser = await chromium.launch({ executablePath });

const token = (/** @type {string} */ name) => readFileSync(`${name}.token`, "utf8").trim();

/** @param {string} host @param {import("playwright-core").HTTPCredentials} [httpCredentials] */
async function open(host, httpCredentials) {
  const page = await browser.newPage({ ignoreHTTPSErrors: true, httpCredentials });
  page.setDefaultTimeout(60_000);
  page.on("pageerror", error => assert.fail(error));
  await page.goto(`https://${host}:${port}/?key=ann`);
  await page.getByText(/^healthy: all 2 nodes/).waitFor();
  return page;
}

const reader = await open("localhost", { username: "bob", password: token("reader") });
await reader.getByText("this needs the right admin").waitFor();

const admin = await open(`ann:${token("admin")}@localhost`);
await admin.getByRole("button", { name: "Look up" }).click();
await admin.getByLabel("Product").fill("tea");
await admin.getByRole("button", { name: "Add to this cart" }).click();
await admin.getByText("1 × tea").nth(1).waitFor();

process.kill(Number(n2), "SIGKILL");
await admin.getByText(/^not healthy: no answer from n2; requests can fail in carts/).waitFor();
await admin.getByRole("listitem").getByText("no majority").waitFor();
await admin.getByText("n2 cannot be read.").waitFor();

execFileSync(binary, ["token", "revoke", "reader"]);
await reader.getByRole("status").getByText("the access token is not in").waitFor();
console.log("the console: it works with TLS and tokens");
