// Sends the cart's forms without leaving the page. They also work without this script.

const RETRY_MS = 1000;

// A session token covers only requests that do not overlap, so changes are sent one at a time.
let queue = Promise.resolve();
let unsaved = 0;

// A reload must not repeat a notice.
if (location.search.startsWith("?notice")) history.replaceState(null, "", location.pathname);

addEventListener("beforeunload", event => {
  if (unsaved > 0) event.preventDefault();
});

addEventListener("submit", event => {
  const form = /** @type {HTMLFormElement} */ (event.target);
  event.preventDefault();
  if (!form.closest(".products, #lines")) {
    queue = queue.then(() => form.submit());
    return;
  }

  // Each click is a new addition, with a new id. A removal reads its ids only when it is sent,
  // because the clicks before it change them.
  const addition = form.elements.namedItem("nonce") && fieldsOf(form);
  addition?.set("nonce", crypto.getRandomValues(new Uint32Array(4)).join("-"));
  countUnsaved(1);
  queue = queue.then(async () => {
    const page = await send(form.action, addition ?? fieldsOf(form));
    // If the page became shorter, it could scroll another button under the finger.
    document.documentElement.style.minHeight = `${document.documentElement.offsetHeight}px`;
    update(document.body, page.body, form);
    countUnsaved(-1);
  });
});

/** @param {HTMLFormElement} form */
function fieldsOf(form) {
  return new URLSearchParams([...new FormData(form)].map(([name, value]) => [name, `${value}`]));
}

/** @param {number} change */
function countUnsaved(change) {
  unsaved += change;
  document.documentElement.classList.toggle("saving", unsaved > 0);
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
 * @param {Node} current @param {Node} next @param {HTMLFormElement} sent
 */
function update(current, next, sent) {
  const isAlike = current.cloneNode().isEqualNode(next.cloneNode());
  if (isAlike && current instanceof HTMLSelectElement) return;
  if (isAlike && current instanceof Element && next instanceof Element && next.id === "lines") {
    updateLines(current, next, sent);
  } else if (isAlike && current.childNodes.length === next.childNodes.length) {
    const children = [...next.childNodes];
    for (const [index, child] of [...current.childNodes].entries()) {
      update(child, children[index], sent);
    }
  } else {
    current.parentNode?.replaceChild(next, current);
  }
}

/**
 * Keeps each line in its place. One that was removed here stays, crossed out, and new ones go last.
 * @param {Element} current @param {Element} next @param {HTMLFormElement} sent
 */
function updateLines(current, next, sent) {
  const lines = new Map([...next.children].map(line => [line.id, line]));
  for (const line of current.querySelectorAll("li")) {
    const successor = lines.get(line.id);
    lines.delete(line.id);
    if (successor) update(line, successor, sent);
    else if (line.inert || line.contains(sent)) line.inert = true;
    else line.remove();
  }
  current.append(...lines.values());
}
