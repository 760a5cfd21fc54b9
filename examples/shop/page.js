// The script of the shop's pages. Their forms also work without it, but lack these safeguards.

// The second click of a double click can land on the next page, on whichever button is there. So
// the tab remembers when and where a button was clicked, and ignores a click that is this close.
const DOUBLE_CLICK_MS = 500;
const DOUBLE_CLICK_PIXELS = 20;

addEventListener("pageshow", () => {
  renewNonces();
  restoreQuantities();
  // The query names a notice, which a reload must not repeat.
  if (location.search) history.replaceState(null, "", "/");
});

addEventListener("click", event => {
  if (isSecondClick(event)) event.preventDefault();
  else if (event.ctrlKey || event.metaKey || event.shiftKey) renewNonces();
});

addEventListener("submit", event => {
  const unsaved = quantityInputs().filter(
    input => input.form !== event.target && input.valueAsNumber !== Number(input.defaultValue),
  );
  if (unsaved.length > 0 && event.submitter?.id === "checkout") {
    // A checkout orders the stored quantities, not those that were only typed.
    event.preventDefault();
    warnOfUnsaved();
    unsaved[0].focus();
  } else if (document.querySelector(".products")) {
    const typed = unsaved.map(input => [input.ariaLabel, input.value]);
    sessionStorage.setItem("typed", JSON.stringify(typed));
  }
});

/** @param {MouseEvent} event */
function isSecondClick(event) {
  // A click by the keyboard has no position.
  if (event.detail === 0) return false;
  const ms = performance.timeOrigin + event.timeStamp;
  const click = { ms, x: event.screenX, y: event.screenY };
  const first = JSON.parse(sessionStorage.getItem("click") ?? "null");
  const isSoon = first && Math.abs(click.ms - first.ms) < DOUBLE_CLICK_MS;
  if (isSoon && Math.hypot(click.x - first.x, click.y - first.y) < DOUBLE_CLICK_PIXELS) return true;
  if (event.target instanceof HTMLButtonElement) {
    sessionStorage.setItem("click", JSON.stringify(click));
  }
  return false;
}

// A form sends only its own line, so what was typed in the others is carried to the next page that
// shows the cart.
function restoreQuantities() {
  if (!document.querySelector(".products")) return;
  const typed = new Map(JSON.parse(sessionStorage.getItem("typed") ?? "[]"));
  sessionStorage.removeItem("typed");
  for (const input of quantityInputs()) {
    input.value = typed.get(input.ariaLabel) ?? input.value;
    if (input.valueAsNumber !== Number(input.defaultValue)) warnOfUnsaved();
  }
}

function quantityInputs() {
  return [...document.querySelectorAll("input")].filter(input => input.type === "number");
}

function warnOfUnsaved() {
  document.getElementById("unsaved")?.removeAttribute("hidden");
}

// A form that is submitted again adds nothing unless it has a new nonce. One is due whenever the
// page is shown, as after Back, and for a click that opens another tab. "Try again" keeps its own.
function renewNonces() {
  const nonce = crypto.getRandomValues(new Uint32Array(4)).join("-");
  for (const input of document.querySelectorAll(".products [name=nonce]")) {
    input.setAttribute("value", nonce);
  }
}
