#!/usr/bin/env python3
"""A small shop that keeps its carts in Cartwheel. See docs/tutorials/build-a-shop.md.

A visitor's state is in signed cookies, so any copy of the shop with the same SHOP_SECRET can serve
any request. By default it generates a secret in $XDG_STATE_HOME/cartwheel-shop, normally under
~/.local/state. CARTWHEEL_TOKEN is the cluster's access token, if any.
"""

import argparse
import hmac
import json
import os
import re
import secrets
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import parse_qsl, urlsplit

import cookie_secret
import page
import recipes
from cartwheel import Cart, Client, Error, derive_id, to_json

MAX_FORM_BYTES = 100_000
# For how many days a cookie lasts after its last change. A guest's cookie is the only way to her
# cart and may never change, so it gets the most that browsers allow.
GUEST_DAYS = 400
LOGIN_DAYS = 30
HTML = {"Content-Type": "text/html; charset=utf-8"}
# The pauses before the attempts of a background task, in seconds.
BACKOFF = [0, 1, 2, 4, 8, 15, 30, 60, 120, 240]
# For how many seconds a login lets its merge run, so that the next page normally shows one cart.
MERGE_HEAD_START = 1
# The pauses before a login looks again for additions that another tab had in flight, in seconds.
RECHECK = [10, 30, 120]


def sign(purpose, text):
    signature = hmac.new(cookie_secret.load(), f"{purpose}={text}".encode(), "sha256")
    return f"{text}.{signature.hexdigest()}"


def verify(purpose, signed):
    """Returns the text that was signed for this purpose, or None."""
    text = signed.rpartition(".")[0]
    return text if hmac.compare_digest(sign(purpose, text).encode(), signed.encode()) else None


def in_background(recipe, cart, pauses):
    """Starts and returns a thread that runs `recipe(cart)` after each pause, until it succeeds.

    Nothing is lost if it gives up or the process ends: the account's next login starts it again.
    """

    def run():
        for pause in pauses:
            time.sleep(pause)
            try:
                recipe(Cart(cart.client, cart.name))
                return
            except (Error, recipes.CartChanged) as error:
                print(f"{recipe.__name__} failed for {cart.name}: {error}", flush=True)

    thread = Thread(target=run, name=f"background {cart.name}", daemon=True)
    thread.start()
    return thread


class Visitor:
    """One browser: its user and its cart."""

    def __init__(self, client, cookies):
        self.client = client
        state = json.loads(urlsafe_b64decode(cookies["visitor"])) if "visitor" in cookies else {}
        self.user = state.get("user")
        self.csrf = state.get("csrf") or secrets.token_hex(16)
        name = state.get("cart") or f"guest-{secrets.token_hex(16)}"
        self.cart = Cart(client, name, cookies.get("session"), state.get("sent"))

    def cookies(self):
        """Returns the state to save. With the other headers it must fit in 4 KiB: see MAX_SENT."""
        state = {"user": self.user, "csrf": self.csrf}
        state.update(cart=self.cart.name, sent=self.cart.sent)
        return {
            "visitor": urlsafe_b64encode(to_json(state).encode()).decode(),
            "session": self.cart.session,
        }

    def show(self, query):
        return page.render(self, self.view(), query)

    def view(self):
        """Reads the notes, pending guests and the cart, all sloppily. Resumes unfinished work."""
        view = page.View()
        # A merge copies before it removes, so in this order of reads no item is missed.
        notes = self.user and self.read(recipes.notes_cart(self.cart), view)
        guests = recipes.pending_guests(self.cart, notes) if notes else []
        unconfirmed = recipes.unconfirmed_ids(notes) if notes else set()
        reads = [self.read(guest, view) for guest in guests]
        view.pending = [line for read in reads if read for line in read["items"]]
        view.order = notes and recipes.noted_order(notes)
        if contents := self.read(self.cart, view):
            # Nobody may change or order what belongs to an unfinished merge or checkout.
            own = recipes.without_copies(contents, recipes.add_ids({"items": view.pending}))
            view.unconfirmed = recipes.select(own, unconfirmed)["items"]
            view.contents = recipes.select(own, recipes.add_ids(own) - unconfirmed)
            is_whole = recipes.add_ids(contents) == recipes.add_ids(view.contents)
            view.can_order = bool(notes) and all(reads) and is_whole and not contents["degraded"]
        if guests:
            in_background(recipes.merge_guests, self.cart, pauses=[0])
        if unconfirmed:
            in_background(recipes.finish_last_order, self.cart, pauses=[0])
        return view

    def read(self, cart, view):
        """Returns a read of a cart, or None. Marks the view if the read may lack something."""
        try:
            contents = cart.read()
        except Error as error:
            print(f"cannot read {cart.name}: {error}", flush=True)
            view.degraded = True
            return None
        view.degraded |= contents["degraded"]
        return contents

    def sign_line(self, line):
        """Returns a form field, signed so that a visitor cannot invent a product or an id."""
        seen = {field: line.get(field) for field in ("sku", "attributes", "add_ids")}
        return sign(f"line {self.csrf}", json.dumps(seen))

    def add(self, form):
        sku, size = form["sku"], form.get("size")
        if size not in (page.CATALOGUE[sku].sizes or [None]):
            raise ValueError(f"no such size: {size}")
        # A repeated form has the same nonce, and so the same id. See page.js.
        add_id = derive_id(int(form["time"]), form["nonce"], self.csrf, sku, size)
        self.cart.add(sku, 1, size and {"size": size}, add_id)
        # Repeating an addition that was removed succeeds, but does not bring it back.
        if add_id not in recipes.add_ids(self.cart.read()):
            return "?notice=removed"

    def set_quantity(self, form):
        line = verify(f"line {self.csrf}", form["line"])
        if not line:
            raise ValueError("the line is not from this visitor's page")
        line = json.loads(line)
        # A number field may send 2.0 or 1e2.
        quantity = float(form["quantity"])
        if not (quantity.is_integer() and 0 <= quantity <= page.MAX_QUANTITY):
            raise ValueError(f"a quantity is a whole number from 0 to {page.MAX_QUANTITY}")

        if quantity and (before := self.current(line)):
            # A setting would revive a line that has been removed, ordered or merged.
            shown = line["add_ids"]
            if not any(each["setting"] or each["add_id"] in shown for each in before["additions"]):
                return "?notice=gone"
        self.cart.set_quantity(line, int(quantity))
        if (after := self.current(line)) and after["quantity"] != quantity:
            return "?notice=concurrent"

    def current(self, line):
        """Returns a line as a new page would show it, or None if that page may lack something."""
        view = self.view()
        if view.degraded:
            return None
        for each in view.contents["items"]:
            if (each["sku"], each.get("attributes")) == (line["sku"], line["attributes"]):
                return each
        return {"quantity": 0, "additions": []}

    def checkout(self, form):
        if not self.user:
            raise ValueError("log in first")
        shown = set(form["shown"].split())
        # A product is for sale only if the page showed its current price.
        prices = {
            sku: product.cents
            for sku, product in page.CATALOGUE.items()
            if form.get(f"cents_{sku}") == str(product.cents)
        }
        try:
            order = recipes.checkout(self.cart, shown, int(form["last_order"]), prices)
        except Error:
            # The order may have been placed. Once it is finished, the page shows it.
            in_background(recipes.finish_last_order, self.cart, BACKOFF)
            raise
        if order:
            notice = "" if recipes.add_ids(order) == shown else "&notice=ordered"
            return f"?order={order['number']}{notice}"

    def log_in(self, form):
        # A real shop checks a password here.
        if self.user or not re.fullmatch("[a-z]{1,20}", form["user"]):
            raise ValueError("log out first, and use a name of 1 to 20 lowercase letters")
        account = Cart(self.client, f"user-{form['user']}")
        # From here on the store knows whose the guest cart is, whatever happens to this browser.
        try:
            recipes.bind(self.cart, account)
        except Error as error:
            if error.code == "cart_full":
                # This drops the old notes, so that a later login has room.
                in_background(recipes.merge_guests, account, pauses=[0])
            raise
        self.user = form["user"]
        self.switch_to(account)
        in_background(recipes.finish_last_order, account, BACKOFF)
        in_background(recipes.merge_guests, account, RECHECK)
        in_background(recipes.merge_guests, account, BACKOFF).join(MERGE_HEAD_START)

    def log_out(self, _form):
        if not self.user:
            raise ValueError("log in first")
        self.user = None
        self.switch_to(Cart(self.client, f"guest-{secrets.token_hex(16)}"))

    def switch_to(self, cart):
        self.cart = cart
        # This invalidates the forms of open pages, which show the previous cart.
        self.csrf = secrets.token_hex(16)


# An action may return a query string for the next page.
ACTIONS = {
    "/add": Visitor.add,
    "/set": Visitor.set_quantity,
    "/checkout": Visitor.checkout,
    "/login": Visitor.log_in,
    "/logout": Visitor.log_out,
}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = urlsplit(self.path)
        if url.path not in ("/", *ACTIONS):
            return self.send_error(404)
        visitor = Visitor(self.server.client, self.cookies())
        html = visitor.show(dict(parse_qsl(url.query)))
        self.respond(200, HTML, visitor, html)

    def do_POST(self):
        if self.path not in ACTIONS:
            return self.send_error(404)
        visitor = Visitor(self.server.client, self.cookies())
        try:
            form = self.read_form()
            if not hmac.compare_digest(form.get("csrf", "").encode(), visitor.csrf.encode()):
                # Another site's form arrives without our cookies, and must not replace them.
                return self.respond(303, {"Location": "/?notice=outdated"})
            location = "/" + (ACTIONS[self.path](visitor, form) or "")
        except (KeyError, TypeError, ValueError, OverflowError) as error:
            self.log_error("invalid form: %r", error)
            return self.respond(400, HTML, html=page.invalid(error))
        except recipes.PriceChanged:
            location = "/?notice=price"
        except recipes.CartChanged:
            location = "/?notice=changed"
        except Error as error:
            self.log_error("%s", error)
            if error.code == "add_id_too_old":
                location = "/?notice=outdated"
            elif error.code == "cart_full":
                location = "/?notice=full"
            else:
                return self.respond(503, HTML, visitor, page.retry(self.path, form))
        self.respond(303, {"Location": location}, visitor)

    def read_form(self):
        length = int(self.headers.get("Content-Length", 0))
        if not 0 <= length <= MAX_FORM_BYTES:
            raise ValueError(f"a form has at most {MAX_FORM_BYTES} bytes")
        return dict(parse_qsl(self.rfile.read(length).decode()))

    def cookies(self):
        """Returns the request's cookies that have a valid signature."""
        pairs = re.findall(r"([^\s;=]+)=([^;]*)", self.headers.get("Cookie", ""))
        return {name: text for name, signed in pairs if (text := verify(name, signed))}

    def respond(self, status, headers, visitor=None, html=""):
        """Sends a response, with the cookies of `visitor` if there is one."""
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.send_header("Cache-Control", "no-store")
        self.send_header("Content-Security-Policy", page.POLICY)
        if visitor:
            self.send_cookies(visitor)
        self.end_headers()
        self.wfile.write(html.encode())

    def send_cookies(self, visitor):
        days = LOGIN_DAYS if visitor.user else GUEST_DAYS
        received = self.cookies()
        for name, text in visitor.cookies().items():
            # Resending an unchanged cookie could undo what an overlapping request has saved.
            if text != received.get(name):
                # Behind HTTPS, add Secure.
                options = f"Max-Age={days * 86400 if text else 0}; Path=/; HttpOnly; SameSite=Lax"
                self.send_header("Set-Cookie", f"{name}={sign(name, text or '')}; {options}")


def main():
    dev = [f"http://127.0.0.1:{port}" for port in range(7480, 7485)]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("nodes", nargs="*", default=dev, help="URLs (default: `cartwheel dev`)")
    parser.add_argument("--port", type=int, default=8000, help="the shop's port (default: 8000)")
    parser.add_argument("--ca", metavar="FILE", help="the certificate of the cluster's CA")
    arguments = parser.parse_args()
    try:
        cookie_secret.load()
    except (OSError, ValueError) as error:
        parser.error(f"set SHOP_SECRET, or repair the file of the cookies' secret: {error}")
    server = ThreadingHTTPServer(("127.0.0.1", arguments.port), Handler)
    token = os.environ.get("CARTWHEEL_TOKEN")
    try:
        # A shopper is waiting, so give up after two slow attempts.
        server.client = Client(arguments.nodes, token, arguments.ca, timeout=2, deadline=3)
    except ValueError as error:
        parser.error(f"check the URLs and CARTWHEEL_TOKEN: {error}")
    print(f"The shop is open at http://127.0.0.1:{server.server_port}", flush=True)
    with suppress(KeyboardInterrupt):
        server.serve_forever()


if __name__ == "__main__":
    main()
