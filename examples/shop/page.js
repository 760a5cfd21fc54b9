// Sends the cart's forms without leaving the page. They also work without this script.

const RETRY_MS = 1000;

// A session token covers only requests that do not overlap, so changes are sent one at a time.
let queue = Promise.resolve();
/** @type {Set<URLSearchParams>} The changes whose effect the page does not show yet. */
const unsaved = new Set();

// A reload must not repeat a notice.
if (location.search.startsWith("?notice")) history.replaceState(null, "", location.pathname);

addEventListener("beforeunload", event => {
  if (unsaved.size > 0) event.preventDefault();
});

addEventListener("submit", event => {
  const form = /** @type {HTMLFormElement} */ (event.target);
  event.preventDefault();
  if (!form.closest(".products, #lines")) {
    queue = queue.then(() => form.submit());
    return;
  }

  // A click acts on the ids that are known now, whatever the page shows by the time it is sent.
  const change = new URLSearchParams();
  for (const [name, value] of new FormData(form)) change.set(name, `${value}`);
  if (change.has("ids")) change.set("ids", idsToRemove(change).join(" "));
  else change.set("add_id", newId(Number(change.get("time"))));

  unsaved.add(change);
  document.documentElement.classList.add("saving");
  queue = queue.then(async () => {
    const page = await send(form.action, change);
    // If the page became shorter, it could scroll another button under the finger.
    document.documentElement.style.minHeight = `${document.documentElement.offsetHeight}px`;
    update(document.body, page.body);
    unsaved.delete(change);
    document.documentElement.classList.toggle("saving", unsaved.size > 0);
  });
});

/**
 * Returns the ids that a line shows, after this page's unsaved changes: all, or that of one piece.
 * @param {URLSearchParams} removal
 */
function idsToRemove(removal) {
  const ids = new Set((removal.get("pieces") ?? removal.get("ids"))?.split(" "));
  for (const change of unsaved) {
    if (lineOf(change) !== lineOf(removal)) continue;
    const added = change.get("add_id");
    if (added) ids.add(added);
    for (const removed of change.get("ids")?.split(" ") ?? []) ids.delete(removed);
  }
  return removal.has("pieces") ? [...ids].slice(0, 1) : [...ids];
}

/** @param {URLSearchParams} change */
function lineOf(change) {
  return `${change.get("sku")} ${change.get("size") ?? ""}`;
}

/** Returns a random version 7 UUID. @param {number} unixMs */
function newId(unixMs) {
  const time = unixMs.toString(16).padStart(12, "0");
  const digit = () => (crypto.getRandomValues(new Uint8Array(1))[0] % 16).toString(16);
  return `${time.slice(0, 8)}-${time.slice(8)}-7xxx-8xxx-xxxxxxxxxxxx`.replaceAll("x", digit);
}

/**
 * Repeats a form until the shop answers it, and returns the next page. It counts only once.
 * @param {string} url @param {URLSearchParams} body
 */
async function send(url, body) {
  for (;;) {
    try {
      const response = await fetch(url, { method: "POST", body });
      const html = await response.text();
      if (response.status < 500) return new DOMParser().parseFromString(html, "text/html");
    } catch (error) {
      console.warn(error);
    }
    document.getElementById("unsaved")?.removeAttribute("hidden");
    await new Promise(resolve => setTimeout(resolve, RETRY_MS));
  }
}

/**
 * Replaces only what differs, which keeps the focus, the chosen sizes and a click in progress.
 * @param {Node} current @param {Node} next
 */
function update(current, next) {
  const isAlike = current.cloneNode().isEqualNode(next.cloneNode());
  if (isAlike && current instanceof HTMLSelectElement) return;
  if (isAlike && current instanceof Element && next instanceof Element && next.id === "lines") {
    updateLines(current, next);
  } else if (isAlike && current.childNodes.length === next.childNodes.length) {
    const children = [...next.childNodes];
    for (const [index, child] of [...current.childNodes].entries()) {
      update(child, children[index]);
    }
  } else {
    current.parentNode?.replaceChild(next, current);
  }
}

/**
 * Keeps each line in its place. One that is gone stays, without its buttons, and new ones go last.
 * @param {Element} current @param {Element} next
 */
function updateLines(current, next) {
  const lines = new Map([...next.children].map(line => [line.id, line]));
  for (const line of current.querySelectorAll("li")) {
    const successor = lines.get(line.id);
    lines.delete(line.id);
    if (successor) update(line, successor);
    else line.inert = true;
  }
  current.append(...lines.values());
}
