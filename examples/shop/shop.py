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
# All programs on a host share its cookies, whatever their ports.
COOKIE_PREFIX = "corner-shop-"
SESSION_COOKIE = f"{COOKIE_PREFIX}session"
# How many cookies one response deletes, so that it fits in nginx's default 4 KiB of headers.
MAX_DELETED_COOKIES = 8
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


def encode(value):
    return urlsafe_b64encode(to_json(value).encode()).decode()


def decode(text):
    return json.loads(urlsafe_b64decode(text))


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


def cookie_name(identity):
    """Returns the name of an identity's cookie.

    Requests that overlap can create several identities. One that is in use has a name of its own,
    so that a late response cannot replace it. Unused guests have nothing to lose, and share a name.
    """
    name = f"{COOKIE_PREFIX}visitor"
    return name if "is_unused" in identity else f"{name}-{identity['cart']}"


class Visitor:
    """One browser: its user and its cart. Each login and each guest cart is an *identity*."""

    def __init__(self, client, cookies, form_cart=None):
        def rank(each):
            # A login comes first, then a guest cart that is in use, then the cart of the form.
            return not each["user"], "is_unused" in each, each["cart"] != form_cart, each["cart"]

        self.client = client
        saved = [decode(text) for name, text in cookies.items() if "visitor" in name]
        self.identities = list({cookie_name(each): each for each in saved}.values())
        self.switch_to(min(self.identities, key=rank, default=None) or self.new_guest())
        self.cart.session = cookies.get(SESSION_COOKIE)

    def new_guest(self):
        return self.new_identity(user=None, cart=f"guest-{secrets.token_hex(16)}", is_unused=True)

    def new_identity(self, **identity):
        self.identities.append(identity)
        return identity

    def switch_to(self, identity):
        self.identity = identity
        self.user = identity["user"]
        self.cart = Cart(self.client, identity["cart"])

    def accepts(self, form_cart):
        """Returns whether a form was shown to the user who is logged in now, or both are guests."""
        return form_cart == self.cart.name if self.user else form_cart.startswith("guest-")

    def other_guests(self):
        """Returns the guest carts besides `self.cart`. Another tab may be adding to any of them."""
        others = [each for each in self.identities if each is not self.identity]
        return [Cart(self.client, each["cart"]) for each in others if not each["user"]]

    def bind_guests(self, guests, account):
        for guest in guests:
            recipes.bind(guest, account)
        # From here on the store knows whose the guest carts are, whatever happens to this browser.
        self.identities = [each for each in self.identities if each["user"]]

    def cookies(self):
        """Returns the state to save."""
        cookies = {cookie_name(each): encode(each) for each in self.identities}
        # The session of an unused cart must not replace that of another.
        if "is_unused" not in self.identity:
            cookies[SESSION_COOKIE] = self.cart.session
        return cookies

    def show(self, path, query):
        if self.user:
            # A late response can bring a guest cart. After an error, the next page retries.
            with suppress(Error):
                self.bind_guests(self.other_guests(), self.cart)
        render = page.confirmation if path == "/checkout" else page.shop
        return render(self, self.view(), query)

    def view(self):
        """Reads the notes, pending guests and the cart, all sloppily. Resumes unfinished work."""
        view = page.View()
        # A merge copies before it removes, so in this order of reads no item is missed.
        notes = view.notes = self.user and self.read(recipes.notes_cart(self.cart), view)
        guests = recipes.pending_guests(self.cart, notes) if notes else self.other_guests()
        unconfirmed = recipes.unconfirmed_ids(notes) if notes else set()
        reads = [self.read(guest, view) for guest in guests]
        view.pending = [line for read in reads if read for line in read["items"]]
        view.order = notes and recipes.noted_order(notes)
        if contents := self.read(self.cart, view):
            if contents["items"]:
                self.identity.pop("is_unused", None)
            # Nobody may change or order what belongs to an unfinished merge or checkout.
            own = recipes.without_copies(contents, recipes.add_ids({"items": view.pending}))
            view.unconfirmed = recipes.select(own, unconfirmed)["items"]
            view.contents = recipes.select(own, recipes.add_ids(own) - unconfirmed)
            is_whole = recipes.add_ids(contents) == recipes.add_ids(view.contents)
            view.can_order = bool(notes) and all(reads) and is_whole and not contents["degraded"]
        if notes and guests:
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

    def add(self, form):
        sku, size = form["sku"], form.get("size")
        if size not in (page.CATALOGUE[sku].sizes or [None]):
            raise ValueError(f"no such size: {size}")
        # page.js gives each click an id. Without it, a repeated form has the same nonce and id.
        add_id = form.get("add_id") or derive_id(int(form["time"]), form["nonce"], sku, size)
        self.identity.pop("is_unused", None)
        self.cart.add(sku, 1, size and {"size": size}, add_id)
        # Repeating an addition that was removed succeeds, but does not bring it back.
        if add_id not in recipes.add_ids(self.cart.read()):
            return "?notice=removed"
        return size and f"?{sku}={size}"

    def remove(self, form):
        # Removing an id again, or one that was ordered, changes nothing. So nothing is read first.
        if ids := form.get("ids", "").split():
            self.cart.change(remove=ids)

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
            return f"checkout?order={order['number']}{notice}"

    def log_in(self, form):
        # A real shop checks a password here.
        if self.user or not re.fullmatch("[a-z]{1,20}", form["user"]):
            raise ValueError("log out first, and use a name of 1 to 20 lowercase letters")
        account = Cart(self.client, f"user-{form['user']}")
        try:
            self.bind_guests([self.cart, *self.other_guests()], account)
        except Error as error:
            if error.code == "cart_full":
                # If too many notes are the cause, dropping the old ones lets a later login succeed.
                in_background(recipes.merge_guests, account, pauses=[0])
            raise
        self.switch_to(self.new_identity(user=form["user"], cart=account.name))
        in_background(recipes.finish_last_order, account, BACKOFF)
        in_background(recipes.merge_guests, account, RECHECK)
        in_background(recipes.merge_guests, account, BACKOFF).join(MERGE_HEAD_START)

    def log_out(self, _form):
        if not self.user:
            raise ValueError("log in first")
        self.identities = [each for each in self.identities if not each["user"]]
        self.switch_to(self.new_guest())


# An action may return the URL of the next page, relative to "/".
ACTIONS = {
    "/add": Visitor.add,
    "/remove": Visitor.remove,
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
        html = visitor.show(url.path, dict(parse_qsl(url.query)))
        self.respond(200, HTML, visitor, html)

    def do_POST(self):
        if self.path not in ACTIONS:
            return self.send_error(404)
        try:
            form = self.read_form()
            visitor = Visitor(self.server.client, self.cookies(), form.get("cart"))
            is_ours = self.is_same_origin() and self.cookies()
            if not (is_ours and visitor.accepts(form.get("cart", ""))):
                # Another site's form must not get new cookies.
                return self.respond(303, {"Location": "/?notice=outdated"})
            location = "/" + (ACTIONS[self.path](visitor, form) or "")
        except (KeyError, TypeError, ValueError, OverflowError) as error:
            self.log_error("invalid form: %r", error)
            return self.respond(400, HTML, html=page.invalid(error))
        except recipes.PriceChanged:
            location = "/checkout?notice=price"
        except recipes.CartChanged:
            location = "/checkout?notice=changed"
        except Error as error:
            self.log_error("%s", error)
            if error.code == "add_id_too_old":
                location = "/?notice=outdated"
            elif error.code == "cart_full":
                location = "/?notice=full"
            elif error.code in ("invalid_request", "add_id_invalid"):
                return self.respond(400, HTML, html=page.invalid(error))
            else:
                return self.respond(503, HTML, visitor, page.retry(self.path, form))
        self.respond(303, {"Location": location}, visitor)

    def read_form(self):
        length = int(self.headers.get("Content-Length", 0))
        if not 0 <= length <= MAX_FORM_BYTES:
            raise ValueError(f"a form has at most {MAX_FORM_BYTES} bytes")
        return dict(parse_qsl(self.rfile.read(length).decode()))

    def is_same_origin(self):
        """Guards against cross-site request forgery.

        Browsers send Sec-Fetch-Site only over HTTPS and to localhost. Elsewhere the form's Origin
        must match Host, which a proxy therefore has to pass on unchanged.
        """
        if site := self.headers["Sec-Fetch-Site"]:
            return site == "same-origin"
        origin, host = self.headers["Origin"], self.headers["Host"]
        if origin and origin.partition("://")[2] != host:
            self.log_error("refused a form whose Origin %r does not match Host %r", origin, host)
            return False
        return True

    def all_cookies(self):
        return dict(re.findall(r"([^\s;=]+)=([^;]*)", self.headers.get("Cookie", "")))

    def cookies(self):
        """Returns the request's cookies that have a valid signature."""
        pairs = self.all_cookies().items()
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
        kept = {name: text for name, text in visitor.cookies().items() if text}
        for name, text in kept.items():
            # Resending an unchanged cookie could undo what an overlapping request has saved.
            if text != received.get(name):
                self.send_cookie(name, sign(name, text), days)
        # A cookie is ours if it has our signature or our prefix. The valid ones go first, so that a
        # logout never waits for the others.
        prefixed = [name for name in self.all_cookies() if name.startswith(COOKIE_PREFIX)]
        obsolete = [name for name in received | dict.fromkeys(prefixed) if name not in kept]
        for name in obsolete[:MAX_DELETED_COOKIES]:
            self.send_cookie(name, "", days=0)

    def send_cookie(self, name, value, days):
        # Behind HTTPS, add Secure.
        options = f"Max-Age={days * 86400}; Path=/; HttpOnly; SameSite=Lax"
        self.send_header("Set-Cookie", f"{name}={value}; {options}")


def main():
    dev = [f"http://127.0.0.1:{port}" for port in range(7480, 7485)]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("nodes", nargs="*", default=dev, help="URLs (default: `cartwheel dev`)")
    parser.add_argument("--port", type=int, default=8000, help="the shop's port (default: 8000)")
    parser.add_argument("--ca", metavar="FILE", help="the certificate of the cluster's CA")
    parser.add_argument("--timeout", type=int, default=2, help="seconds per attempt (default: 2)")
    arguments = parser.parse_args()
    timeout = arguments.timeout
    if not 1 <= timeout <= 30:
        parser.error("--timeout must be from 1 to 30")
    try:
        cookie_secret.load()
    except (OSError, ValueError) as error:
        parser.error(f"set SHOP_SECRET, or repair the file of the cookies' secret: {error}")
    server = ThreadingHTTPServer(("127.0.0.1", arguments.port), Handler)
    token = os.environ.get("CARTWHEEL_TOKEN")
    try:
        # A shopper is waiting, so give up after two slow attempts.
        server.client = Client(arguments.nodes, token, arguments.ca, timeout, 1.5 * timeout)
    except ValueError as error:
        parser.error(f"check the URLs and CARTWHEEL_TOKEN: {error}")
    print(f"The shop is open at http://127.0.0.1:{server.server_port}", flush=True)
    with suppress(KeyboardInterrupt):
        server.serve_forever()


if __name__ == "__main__":
    main()
