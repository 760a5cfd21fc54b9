// The script of the shop's pages. Their forms also work without it, but lack these safeguards.

// The second click of a double click can land on the next page, on whichever button is there. So a
// page ignores clicks for a moment after it appears, and after it has submitted a form.
const DOUBLE_CLICK_MS = 500;
let ignoreClicksUntil = Infinity;

addEventListener("pageshow", event => {
  ignoreClicksUntil = event.timeStamp + DOUBLE_CLICK_MS;
  renewNonces();
  // The query names a notice, which a reload must not repeat.
  if (location.search) history.replaceState(null, "", "/");
});

addEventListener("click", event => {
  if (event.timeStamp < ignoreClicksUntil) event.preventDefault();
  else if (event.ctrlKey || event.metaKey || event.shiftKey) renewNonces();
});

addEventListener("submit", event => {
  // A checkout orders the stored quantities, not those that were only typed.
  const warning = document.getElementById("unsaved");
  const unsaved = [...document.querySelectorAll("input")].find(
    input => input.type === "number" && input.valueAsNumber !== Number(input.defaultValue),
  );
  if (warning && unsaved && event.submitter?.id === "checkout") {
    event.preventDefault();
    warning.hidden = false;
    unsaved.focus();
  } else {
    ignoreClicksUntil = event.timeStamp + DOUBLE_CLICK_MS;
  }
});

// A form that is submitted again adds nothing unless it has a new nonce. One is due whenever the
// page is shown, as after Back, and for a click that opens another tab. "Try again" keeps its own.
function renewNonces() {
  const nonce = crypto.getRandomValues(new Uint32Array(4)).join("-");
  for (const input of document.querySelectorAll(".products [name=nonce]")) {
    input.setAttribute("value", nonce);
  }
}
