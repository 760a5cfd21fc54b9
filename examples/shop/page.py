"""The shop's catalogue and its pages. Every value from a visitor or a cart is escaped.

Nothing above a button changes its height when the cart does, so a second tap hits the same button.
"""

import secrets
from base64 import b64encode
from collections import namedtuple
from dataclasses import dataclass, field
from hashlib import sha256
from html import escape
from pathlib import Path

from cartwheel import now_ms, to_json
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
NOTICES = {
    "outdated": "That page was out of date. Please check your cart, and try again.",
    "changed": "Your cart has changed, or is still syncing, so we placed no order.",
    "price": "A price or a product has changed, so we placed no order. Please check your cart.",
    "ordered": "You had already placed the order below, so we placed no other. Check your cart.",
    "removed": "That item has since been removed. Add it again if you want another.",
    # The cart has too many additions, or too many removals that are not yet reaped.
    "full": "Your cart cannot take more right now. If removing items does not help, try later.",
}
DEGRADED = """Some of our servers are unreachable, but you can keep shopping. Your cart may lack
items, which will return. It may also show items that you have already ordered: removing them
cancels no order."""
UNREADABLE = "We cannot show your cart right now. Please reload the page in a moment."
BACK = '<a href="/">Back to the shop</a>'
STYLE = Path(__file__).with_name("page.css").read_text()
SCRIPT = Path(__file__).with_name("page.js").read_text()
POLICY = (
    "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; frame-ancestors 'none'; "
    "connect-src 'self'; "
    f"script-src 'sha256-{b64encode(sha256(SCRIPT.encode()).digest()).decode()}'"
)


@dataclass
class View:
    """What a page shows of a visitor's carts."""

    contents: dict | None = None  # A read of the cart, or None if that failed.
    notes: dict | None = None  # A read of the account's notes, if there is one.
    pending: list = field(default_factory=list)  # The lines of guest carts that await their merge.
    unconfirmed: list = field(default_factory=list)  # The lines that may have been ordered.
    order: dict | None = None  # The latest order that is known.
    degraded: bool = False
    can_order: bool = False

    @property
    def lines(self):
        return self.contents["items"] if self.contents else []


def shop(visitor, view, query):
    """Returns the main page. `query` may name a notice, and the size last chosen of a product."""
    lines = view.lines
    products = "".join(product(visitor, sku, query.get(sku)) for sku in CATALOGUE)
    rows = "".join(row(visitor, line) for line in lines)
    button = '<form action="/checkout"><button class="primary">Check out</button></form>'
    pieces = sum(line["quantity"] for line in lines) if view.contents else "?"
    main = f"""<section class="products">{products}</section>
      <section id="cart" class="cart" aria-live="polite"><h2>Your cart</h2>
        <ul id="lines">{rows}</ul><div>{warning(view)}</div>
        <div>{total(visitor, view, button)}</div><div>{outside_the_cart(visitor, view)}</div>
      </section>"""
    footer = f"""<div>{notice(query)}</div>
      <p id="unsaved" role="alert" hidden>We are still trying to save your changes…</p>
      <a href="#cart">Your cart ({pieces})</a>"""
    return document(main, account(visitor), footer)


def confirmation(visitor, view, query):
    """Returns the page that places an order, or thanks for the order that `query` names."""
    if view.order and query.get("order") == str(view.order["number"]):
        body = f'<p role="status">Thank you for order {receipt(view.order)}</p>'
    else:
        shown = add_ids({"items": view.lines})
        fields = {"shown": " ".join(shown), "last_order": number(view.order)}
        skus = CATALOGUE.keys() & {line["sku"] for line in view.lines}
        fields.update({f"cents_{sku}": CATALOGUE[sku].cents for sku in skus})
        # An order takes two controls, so no number of taps on one spot can place it.
        controls = """<label><input type="checkbox" required autocomplete="off"> I agree to pay
          this total</label><button class="primary">Place order</button>"""
        order = total(visitor, view, form(visitor, "/checkout", controls, **fields))
        body = f"""<h2>Confirm your order</h2>{read_only(view.lines)}{warning(view)}{order}
          {outside_the_cart(visitor, view)}"""
    main = f'<section class="cart">{notice(query)}{body}{BACK}</section>'
    return document(main, account(visitor))


def retry(action, fields):
    """Returns a page that submits a form again. An addition keeps its id."""
    button = post(action, '<button class="primary">Try again</button>', fields)
    return document(f"""<section class="cart"><p role="alert">We could not confirm that.
      Please try again: it will not count twice.</p>{button}</section>""")


def invalid(error):
    return document(f"""<section class="cart"><p role="alert">We could not accept that form:
      {escape(str(error))}.</p>{BACK}</section>""")


def document(main, header="", footer=""):
    return f"""<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>The Corner Shop</title>
<style>{STYLE}</style>
<script>{SCRIPT}</script>
<header><h1><a href="/">The Corner Shop</a></h1>{header}</header>
<main>{main}</main>
<footer>{footer}</footer>"""


def post(action, body, fields):
    for name, value in fields.items():
        body += f'<input type="hidden" name="{escape(name)}" value="{escape(str(value))}">'
    return f'<form method="post" action="{action}">{body}</form>'


def form(visitor, action, body, **fields):
    return post(action, body, {**fields, "cart": visitor.cart.name})


def addition(visitor, action, body, **fields):
    return form(visitor, action, body, **fields, time=now_ms(), nonce=secrets.token_hex(16))


def account(visitor):
    # The two buttons are at opposite ends, so a double click cannot press both.
    if visitor.user:
        greeting = f"<button>Log out</button><span>Hello, {escape(visitor.user)}</span>"
        return form(visitor, "/logout", greeting)
    return form(visitor, "/login", """<input name="user" aria-label="Name" placeholder="your name"
        required pattern="[a-z]{1,20}" title="Lowercase letters" autocapitalize="none">
        <button>Log in</button>""")


def notice(query):
    text = NOTICES.get(query.get("notice"))
    return f'<p role="alert">{text}</p>' if text else ""


def warning(view):
    if view.degraded:
        return f'<p id="degraded" role="alert">{DEGRADED if view.contents else UNREADABLE}</p>'
    if view.lines or view.pending or view.unconfirmed:
        return ""
    return '<p class="hint">Your cart is empty.</p>'


def product(visitor, sku, chosen_size):
    name, cents, sizes, drawing = CATALOGUE[sku]
    options = "".join(f"<option{' selected' * (size == chosen_size)}>{size}" for size in sizes)
    controls = options and f'<select name="size" aria-label="Size of {name}">{options}</select>'
    controls += f'<button class="primary" aria-label="Add {name}">Add to cart</button>'
    add = addition(visitor, f"/add#{sku}", controls, sku=sku)
    return f"""<article id="{sku}">
      <svg class="{sku}" viewBox="0 0 64 64" aria-hidden="true"><path d="{drawing}"/></svg>
      <h3>{name} <span>{money(cents)}</span></h3>{add}
    </article>"""


def total(visitor, view, checkout):
    """Returns the cart's total, with the form `checkout` or the reason why it cannot be ordered."""
    if not view.lines:
        return ""
    if any(line["sku"] not in CATALOGUE for line in view.lines):
        return '<p class="hint">To check out, remove what is no longer available.</p>'
    if not visitor.user:
        checkout = '<p class="hint">Log in to check out. Your cart comes with you.</p>'
    elif not view.can_order:
        checkout = '<p class="hint">Checkout will be back shortly.</p>'
    return f"<h3>Total <span>{money(sum(map(price, view.lines)))}</span></h3>{checkout}"


def outside_the_cart(visitor, view):
    """Returns the lines of unfinished checkouts and merges, and the last order."""
    html = set_apart(view.unconfirmed, "Awaiting confirmation", """These items may already be
        ordered. If not, they return to your cart. Please reload in a moment.""")
    if visitor.user:
        html += set_apart(view.pending, "From before you logged in", """These items are saved in
            your account. You can change and order them once we have moved them into your cart.""")
    else:
        hint = "These items are saved, and join your cart when you log in."
        html += set_apart(view.pending, "From another tab", hint)
    if view.order:
        html += f'<p class="hint">Your last order was number {receipt(view.order)}</p>'
    return html


def receipt(order):
    """Returns an order's number and lines, with the prices that it has recorded, if any."""
    cents = order.get("total_cents")
    text = f"{order['number']}:"
    for line in order["items"]:
        text += f"<br>{line['quantity']} × {title(line)}"
        if cents is not None:
            text += f" at {money(line['unit_cents'])}"
    return text if cents is None else f"{text}<br>Total: {money(cents)}"


def set_apart(lines, heading, hint):
    if not lines:
        return ""
    return f"""<section class="pending" aria-label="{heading}">
      <h2>{heading}</h2><p class="hint">{hint}</p>{read_only(lines)}</section>"""


def read_only(lines):
    rows = "".join(
        f"<li><h3>{line['quantity']} × {title(line)}<span>{price_tag(line)}</span></h3></li>"
        for line in lines
    )
    return f"<ul>{rows}</ul>"


def row(visitor, line):
    name = title(line)

    def button(label, text, is_enabled=True):
        state = "" if is_enabled else " disabled"
        return f'<button aria-label="{label} {name}"{state}>{text}</button>'

    # A removal names ids that this page shows, so it spares whatever is added later. An addition of
    # several pieces, or a setting, is another client's, and can only be removed with its line.
    plain = [each for each in line["additions"] if not each["setting"]]
    pieces = sorted((each["add_id"] for each in plain if each["quantity"] == 1), reverse=True)
    fields = fields_to_add(line)
    # The script finds the line's queued changes by `fields`, and gives each click one of `pieces`.
    one = {"ids": pieces[0] if pieces else "", "pieces": " ".join(pieces)}
    fewer = form(visitor, "/remove#cart", button("One fewer", "−", pieces), **one, **fields)
    all_ids = " ".join(line["add_ids"])
    remove = form(visitor, "/remove#cart", button("Remove", "Remove"), ids=all_ids, **fields)
    more = addition(visitor, "/add#cart", button("One more", "+", fields), **fields)

    key = sha256(to_json([line["sku"], line.get("attributes")]).encode()).hexdigest()
    is_syncing = any(each["from_session"] for each in line["additions"])
    return f"""<li id="{key}">
      <h3>{name}<span>{price_tag(line)}</span></h3>
      {fewer}<b>{line["quantity"]}</b>{more}
      <small{"" if is_syncing else " hidden"}>syncing</small>{remove}
    </li>"""


def fields_to_add(line):
    """Returns the fields of a form that adds to this line, or none if it is not for sale."""
    if line["sku"] in CATALOGUE:
        for size in CATALOGUE[line["sku"]].sizes or [None]:
            if line.get("attributes") == (size and {"size": size}):
                return {"sku": line["sku"], "size": size or ""}
    return {}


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
