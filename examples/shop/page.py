"""The shop's catalogue and its one page. Every value from a visitor or a cart is escaped."""

import secrets
from base64 import b64encode
from collections import namedtuple
from dataclasses import dataclass, field
from hashlib import sha256
from html import escape
from pathlib import Path

from cartwheel import now_ms
from recipes import add_ids, number

Product = namedtuple("Product", "name cents sizes drawing")
CATALOGUE = {
    "shirt": Product(
        "Linen shirt", 3900, ["S", "M", "L"],
        "M24 12 8 21l5 11 7-3v24h24V29l7 3 5-11-16-9q-8 9-16 0zM32 17v36",
    ),
    "socks": Product(
        "Wool socks", 1200, ["S", "M", "L"],
        "M28 9h18v28q0 5-4 8l-14 9c-9 5-16-7-8-12l8-6zM28 17h18M38 47q-1-12 8-13",
    ),
    "tea": Product(
        "Green tea", 650, [],
        "M12 26h34v10a17 15 0 0 1-34 0zM46 29c12-2 12 14-2 13M10 55h38M24 10v9M34 10v9",
    ),
    "milk": Product(
        "Oat milk", 240, [],
        "M24 9h16v7l6 10v29H18V26l6-10zM24 16h16M18 26h28M32 34q-9 13 0 13t0-13z",
    ),
}
MAX_QUANTITY = 9999
NOTICES = {
    "outdated": "That page was out of date. Please check your cart, and try again.",
    "changed": "Your cart has changed, or is still syncing. Please check it, and try again.",
    "price": "A price or a product has changed, so we placed no order. Please check your cart.",
    "ordered": "You had already placed the order below, so we placed no other. Check your cart.",
    "removed": "That item has since been removed or changed. Add it again if you want another.",
    "gone": "That item had already left your cart, so we changed nothing.",
    "too_late": "That item may already be ordered, so we changed nothing.",
    "concurrent": "That item was also changed on another page. Please check its quantity.",
    # The cart has too many additions, or too many removals that are not yet reaped.
    "full": "Your cart cannot take more right now. If removing items does not help, try later.",
    "degraded": "Your cart may be incomplete, and its items and quantities out of date: some of "
    "our servers are unreachable. You can keep shopping, and missing items will return.",
    "unreadable": "We cannot show your cart right now. Please reload the page in a moment.",
}
STYLE = Path(__file__).with_name("page.css").read_text()
SCRIPT = Path(__file__).with_name("page.js").read_text()
POLICY = (
    "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; frame-ancestors 'none'; "
    f"script-src 'sha256-{b64encode(sha256(SCRIPT.encode()).digest()).decode()}'"
)


@dataclass
class View:
    """What the page shows of a visitor's carts."""

    contents: dict | None = None  # A read of the cart, or None if that failed.
    notes: dict | None = None  # A read of the account's notes, if there is one.
    pending: list = field(default_factory=list)  # The lines of guest carts that await their merge.
    unconfirmed: list = field(default_factory=list)  # The lines that may have been ordered.
    order: dict | None = None  # The latest order that is known.
    degraded: bool = False
    can_order: bool = False


def render(visitor, view, query):
    """Returns the page. `query` may name a notice, and the order that has just been placed."""
    contents = view.contents

    def form(action, body, **fields):
        if "line" in fields:
            fields["line"] = visitor.sign_line(fields["line"])
        return post(action, body, {**fields, "csrf": visitor.csrf})

    if visitor.user:
        account = form("/logout", f"Hello, {escape(visitor.user)} <button>Log out</button>")
    else:
        account = form("/login", """<input name="user" aria-label="Name" placeholder="your name"
            required pattern="[a-z]{1,20}" title="Lowercase letters" autocapitalize="none">
            <button>Log in</button>""")
    notices = [query.get("notice"), (view.degraded and "degraded") if contents else "unreadable"]
    messages = [f'<p role="alert">{NOTICES[key]}</p>' for key in notices if key in NOTICES]
    order = view.order
    is_new = order and query.get("order") == str(order["number"])
    if is_new:
        messages.append(f'<p role="status">Thank you for order {receipt(order)}</p>')
    if contents and contents["items"]:
        messages.append(cart(form, view, visitor.user))
    elif contents and not (view.degraded or view.pending or view.unconfirmed):
        messages.append('<p class="hint">Your cart is empty.</p>')
    if view.unconfirmed:
        messages.append(read_only(view.unconfirmed, "Awaiting confirmation", """These items may
            already be ordered. If not, they return to your cart. Please reload in a moment."""))
    if view.pending and not visitor.user:
        hint = "These items are saved, and join your cart when you log in."
        messages.append(read_only(view.pending, "From another tab", hint))
    elif view.pending:
        messages.append(read_only(view.pending, "From before you logged in", """These items are
            saved in your account. You can change and order them once we have moved them into your
            cart."""))
    if order and not is_new:
        summary = "<summary>Your last order</summary>"
        state = "open" if query.get("notice") == "too_late" else ""
        messages.append(f'<details class="hint" {state}>{summary}Order {receipt(order)}</details>')
    products = "".join(product(form, sku) for sku in CATALOGUE)
    return document(account, f"""<section class="products">{products}</section>
      <section class="cart"><h2>Your cart</h2>{"".join(messages)}</section>""")


def retry(action, fields):
    """Returns a page that submits a form again. An addition keeps its id."""
    button = post(action, '<button class="primary">Try again</button>', fields)
    return document("", f"""<section class="cart"><p role="alert">We could not confirm that.
      Please try again: it will not count twice.</p>{button}</section>""")


def invalid(error):
    return document("", f"""<section class="cart"><p role="alert">We could not accept that form:
      {escape(str(error))}.</p><a href="/">Back to the shop</a></section>""")


def document(account, main):
    return f"""<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>The Corner Shop</title>
<style>{STYLE}</style>
<script>{SCRIPT}</script>
<header><h1><a href="/">The Corner Shop</a></h1>{account}</header>
<main>{main}</main>"""


def post(action, body, fields):
    for name, value in fields.items():
        body += f'<input type="hidden" name="{escape(name)}" value="{escape(str(value))}">'
    return f'<form method="post" action="{action}">{body}</form>'


def product(form, sku):
    name, cents, sizes, drawing = CATALOGUE[sku]
    options = "".join(f"<option>{size}</option>" for size in sizes)
    controls = options and f'<select name="size" aria-label="Size of {name}">{options}</select>'
    controls += f'<button class="primary" aria-label="Add {name}">Add to cart</button>'
    add = form("/add", controls, sku=sku, time=now_ms(), nonce=secrets.token_hex(16))
    return f"""<article>
      <svg class="{sku}" viewBox="0 0 64 64" aria-hidden="true"><path d="{drawing}"/></svg>
      <h3>{name} <span>{money(cents)}</span></h3>{add}
    </article>"""


def cart(form, view, user):
    lines = view.contents["items"]
    rows = f"""<ul>{''.join(row(form, line) for line in lines)}</ul>
      <p id="unsaved" role="alert" hidden>You have changed a quantity. Please press Update beside
      it to save it.</p>"""
    if any(line["sku"] not in CATALOGUE for line in lines):
        return f'{rows}<p class="hint">To check out, remove what is no longer available.</p>'
    if view.can_order:
        fields = {"shown": " ".join(add_ids(view.contents)), "last_order": number(view.order)}
        fields.update({f"cents_{line['sku']}": CATALOGUE[line["sku"]].cents for line in lines})
        button = '<button id="checkout" class="primary">Check out</button>'
        checkout = form("/checkout", button, **fields)
    elif user:
        checkout = '<p class="hint">Checkout will be back shortly.</p>'
    else:
        checkout = '<p class="hint">Log in to check out. Your cart comes with you.</p>'
    return f"{rows}<h3>Total <span>{money(sum(map(price, lines)))}</span></h3>{checkout}"


def receipt(order):
    """Returns an order's number and lines, with the prices that it has recorded, if any."""
    total = order.get("total_cents")
    text = f"{order['number']}:"
    for line in order["items"]:
        text += f"<br>{line['quantity']} × {title(line)}"
        if total is not None:
            text += f" at {money(line['unit_cents'])}"
    return text if total is None else f"{text}<br>Total: {money(total)}"


def read_only(lines, heading, hint):
    rows = "".join(
        f"<li><h3>{line['quantity']} × {title(line)}<span>{price_tag(line)}</span></h3></li>"
        for line in lines
    )
    return f"""<section class="pending" aria-label="{heading}">
      <h2>{heading}</h2><p class="hint">{hint}</p><ul>{rows}</ul></section>"""


def row(form, line):
    name = title(line)
    is_syncing = any(addition["from_session"] for addition in line["additions"])
    update = f"""<input type="number" name="quantity" value="{line["quantity"]}" min="0"
        max="{MAX_QUANTITY}" required autocomplete="off" aria-label="Quantity of {name}">
        <button aria-label="Update {name}">Update</button>"""
    remove = f'<button class="link" aria-label="Remove {name}">Remove</button>'
    # A change names the ids that this page shows, so it spares whatever is added later.
    return f"""<li>
      <h3>{name}{"<small>syncing</small>" if is_syncing else ""}
        <span>{price_tag(line)}</span></h3>
      {form("/set", update, line=line)}{form("/set", remove, line=line, quantity=0)}
    </li>"""


def title(line):
    """Returns a line's name as HTML. Other clients may have added any SKU and attributes."""
    name = CATALOGUE[line["sku"]].name if line["sku"] in CATALOGUE else line["sku"]
    match line.get("attributes"):
        case {"size": size}:
            name += f" ({size})"
    return escape(name)


def price(line):
    return line["quantity"] * CATALOGUE[line["sku"]].cents


def price_tag(line):
    return money(price(line)) if line["sku"] in CATALOGUE else "no longer available"


def money(cents):
    return f"€{cents / 100:,.2f}"
