"""The Python client, the recipes and the shop, against the cluster that tests/shop/run starts."""

import os
import random
import re
import socket
import string
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from html import unescape
from http.server import ThreadingHTTPServer
from itertools import count
from threading import Thread
from unittest.mock import patch
from urllib.error import HTTPError
from urllib.parse import urlencode, urljoin
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import shop
from cartwheel import Cart, Client, Error, new_id, now_ms
from recipes import CartChanged, add_ids, checkout, get, merge

NODES = os.environ["NODES"].split()
ACCESS = {"token": os.environ["TOKEN"], "ca_file": "certs/ca.crt"}
CLIENT = Client(NODES, **ACCESS, timeout=10)
DAY_MS = 86_400_000


class Crash(Exception):
    """The application's process ends."""


def crash(_send):
    raise Crash


def lose_response(send):
    with suppress(Error):
        send()
    raise Error("unknown_outcome", "injected", unknown=True, status=504)


def refuse(_send):
    raise Error("unavailable", "injected", status=503)


def through(fault, is_hit, cart):
    """Returns the same cart, with a client that passes the attempts that are hit to `fault`."""

    class Faulty(Client):
        def send(self, *request):
            def send():
                return CLIENT.send(*request)

            return fault(send) if is_hit(*request) else send()

    return Cart(Faulty(NODES, **ACCESS, timeout=10), cart.name, cart.session, cart.sent)


class Nth:
    """Hits one attempt, counting from 0."""

    def __init__(self, n):
        self.left = n

    def __call__(self, *_request):
        self.left -= 1
        return self.left == -1


def every_fault():
    """Yields a crash and a 504 at each attempt in turn, until the caller makes no such attempt."""
    for fault in crash, lose_response:
        for n in count():
            nth = Nth(n)
            yield fault, nth
            if nth.left >= 0:
                break


def is_change(_node, _method, path, *_rest):
    return "/changes" in path


def new_cart(**items):
    cart = Cart(CLIENT, f"cart/{new_id()}")
    if items:
        cart.change(add=[addition(*item) for item in items.items()], strict=True)
    return cart


def addition(sku, quantity, **fields):
    return {"add_id": new_id(), "sku": sku, "quantity": quantity, **fields}


def quantities(contents):
    return {line["sku"]: line["quantity"] for line in contents["items"]}


def stored(cart):
    """Returns what all three replicas store, without a session."""
    return quantities(CLIENT.request("GET", f"{cart.path}?r=3")[0])


@contextmanager
def days_ago(days):
    with patch("time.time_ns", return_value=(now_ms() - days * DAY_MS) * 1_000_000):
        yield


def refuse_ids_older_than(days):
    """Raises the reap floor, which takes a removed item of that age."""
    with days_ago(days + 1):
        cart = new_cart(milk=1)
    cart.set_quantity(cart.read()["items"][0], 0)
    for command in ["wait"], ["reap", "--older-than", f"{days}d"]:
        subprocess.run([os.environ["CARTWHEEL"], *command], check=True, capture_output=True)


def setUpModule():
    refuse_ids_older_than(10)


class Case(unittest.TestCase):
    @contextmanager
    def fails(self, code, unknown=False):
        with self.assertRaises(Error) as raised:
            yield raised
        self.assertEqual((raised.exception.code, raised.exception.unknown), (code, unknown))


class Requests(Case):
    def test_token_and_ca_are_required(self):
        with self.fails("unauthorized"):
            Cart(Client(NODES, ca_file=ACCESS["ca_file"]), "ann").read()
        with self.fails("unreachable"):
            Cart(Client(NODES, ACCESS["token"]), "ann").read()

    def test_failover_from_a_dead_and_a_silent_node(self):
        with socket.socket() as dead, socket.create_server(("127.0.0.1", 0)) as silent:
            dead.bind(("127.0.0.1", 0))
            urls = [f"http://127.0.0.1:{node.getsockname()[1]}" for node in (dead, silent)]
            for url, unknown in zip(urls, [False, True]):
                with self.fails("unreachable", unknown):
                    Cart(Client([url], timeout=0.05), "ann").add("milk")
            cart = Cart(Client(urls + NODES, **ACCESS, timeout=1), new_id())
            cart.add("milk")
        self.assertEqual(stored(cart), {"milk": 1})

    def test_error_names_its_code_once(self):
        for message in "no quorum", "unavailable: no quorum":
            self.assertEqual(str(Error("unavailable", message)), "unavailable: no quorum")

    def test_retry_counts_once(self):
        cart = through(lose_response, Nth(0), new_cart())
        cart.add("milk", 2)
        self.assertEqual(stored(cart), {"milk": 2})

    def test_old_id_is_replaced_only_if_it_was_never_used(self):
        cart = new_cart()
        with days_ago(20):
            cart.add("milk")
            with self.fails("add_id_too_old", unknown=True):
                through(lose_response, Nth(0), cart).add("tea")
            with self.fails("add_id_too_old") as raised:
                cart.add("tea", add_id=new_id())
        self.assertEqual(stored(cart), {"milk": 1})
        [renewed] = add_ids(cart.read())
        self.assertEqual(renewed[:13], new_id(raised.exception.floor_ms + 1)[:13])


class Quantities(Case):
    def test_two_tabs_set_two_to_three(self):
        cart = new_cart(milk=2)
        [line] = cart.read()["items"]
        for _ in range(2):
            Cart(CLIENT, cart.name).set_quantity(line, 3)
        self.assertEqual(stored(cart), {"milk": 3})

    def test_outdated_page_replaces_the_shoppers_own_setting(self):
        cart = new_cart(milk=2)
        [line] = cart.read()["items"]
        for quantity in 5, 3:
            cart.set_quantity(line, quantity)
        self.assertEqual(stored(cart), {"milk": 3})

    def test_outdated_page_spares_an_acknowledged_addition_even_one_that_was_retried(self):
        cart = through(lose_response, is_change, new_cart(milk=2))
        [line] = cart.read()["items"]
        add_id = new_id()
        with self.fails("unknown_outcome", unknown=True):
            cart.add("milk", add_id=add_id)
        cart.client = CLIENT
        cart.add("milk", add_id=add_id)
        cart.set_quantity(line, 0)
        self.assertEqual(stored(cart), {"milk": 1})

    def test_id_from_a_fast_clock_does_not_block_its_line(self):
        cart = through(lose_response, Nth(0), new_cart(milk=2))
        with days_ago(-1), self.fails("add_id_invalid", unknown=True):
            cart.add("milk")
        cart.set_quantity(cart.read()["items"][0], 3)
        self.assertEqual(stored(cart), {"milk": 3})

    def test_setting_cancels_an_addition_that_arrives_late(self):
        delayed = []

        def delay(send):
            delayed.append(send)
            raise Error("unreachable", "injected", unknown=True)

        cart = through(delay, is_change, new_cart(milk=2, tea=1))
        with self.fails("unreachable", unknown=True):
            cart.add("milk")
        resumed = Cart(CLIENT, cart.name, cart.session, cart.sent)
        resumed.set_quantity(resumed.read()["items"][0], 5)
        delayed[0]()
        self.assertEqual(stored(cart), {"milk": 5, "tea": 1})


class Checkout(Case):
    def test_concurrent_checkouts_place_one_order(self):
        cart = new_cart(milk=2)
        shown = add_ids(cart.read())
        carts = [Cart(CLIENT, cart.name) for _ in range(3)]
        with ThreadPoolExecutor() as pool:
            orders = list(pool.map(checkout, carts, 3 * [shown], 3 * [0]))
        self.assertEqual(orders, 3 * [get(CLIENT, f"{cart.name}/1")])
        self.assertEqual(quantities(orders[0]), {"milk": 2})
        self.assertEqual(stored(cart), {})

    def test_checkout_is_repeated_after_a_fault_at_any_step(self):
        for fault, nth in every_fault():
            cart = new_cart(milk=2)
            shown = add_ids(cart.read())
            with suppress(Crash):
                checkout(through(fault, nth, cart), shown, 0)
            order = checkout(cart, shown, 0)
            self.assertEqual((order["number"], quantities(order)), (1, {"milk": 2}))
            self.assertEqual(stored(cart), {})

    def test_addition_after_the_claim_stays_for_the_next_order(self):
        cart = new_cart(milk=2)
        with self.assertRaises(Crash):
            checkout(through(crash, is_change, cart), add_ids(cart.read()), 0)
        cart.change(add=[addition("milk", 1)], strict=True)
        for last_shown, expected in enumerate([{"milk": 2}, {"milk": 1}]):
            order = checkout(cart, add_ids(cart.read()), last_shown)
            self.assertEqual((order["number"], quantities(order)), (last_shown + 1, expected))
        self.assertIsNone(checkout(cart, [], 2))

    def test_unfinished_order_is_returned_although_its_items_were_replaced(self):
        cart = new_cart(tea=2)
        with self.assertRaises(Crash):
            checkout(through(crash, is_change, cart), add_ids(cart.read()), 0)
        cart.set_quantity(cart.read()["items"][0], 3)
        self.assertEqual(quantities(checkout(cart, add_ids(cart.read()), 0)), {"tea": 2})
        self.assertIsNone(get(CLIENT, f"{cart.name}/2"))

    def test_nothing_is_ordered_unless_the_owners_store_what_was_shown(self):
        cart = new_cart(milk=2, tea=1)
        ids = list(add_ids(cart.read()))
        for shown in ids[:1], [*ids, new_id()]:
            with self.assertRaises(CartChanged):
                checkout(cart, shown, 0)
        self.assertIsNone(get(CLIENT, f"{cart.name}/1"))


class Merge(Case):
    def test_concurrent_merges_of_an_old_cart_with_settings_count_once(self):
        guest, account = new_cart(), new_cart()
        with days_ago(2):
            settings = [addition("milk", quantity, setting=True) for quantity in (5, 3)]
            shirt = addition("shirt", 1, attributes={"size": "M"})
            guest.change(add=[*settings, addition("milk", 1), shirt], strict=True)
        account.change(add=[addition("milk", 10, setting=True)], strict=True)

        def log_in(_):
            merge(Cart(CLIENT, guest.name), Cart(CLIENT, account.name))

        with ThreadPoolExecutor() as pool:
            list(pool.map(log_in, range(3)))
        self.assertEqual((stored(guest), stored(account)), ({}, {"milk": 16, "shirt": 1}))
        self.assertEqual(account.read()["items"][1]["attributes"], {"size": "M"})

    def test_merge_is_repeated_after_a_fault_at_any_step(self):
        for fault, nth in every_fault():
            guest, account = new_cart(milk=2, tea=1), new_cart(milk=1)
            with suppress(Crash):
                merge(through(fault, nth, guest), through(fault, nth, account))
            merge(guest, account)
            self.assertEqual((stored(guest), stored(account)), ({}, {"milk": 3, "tea": 1}))

    def test_claimed_items_go_to_one_account(self):
        guest, first, second = new_cart(milk=2), new_cart(), new_cart()
        with self.assertRaises(Crash):
            merge(through(crash, is_change, guest), first)
        merge(guest, second)
        self.assertEqual([stored(cart) for cart in (guest, first, second)], [{}, {"milk": 2}, {}])

    def test_merge_is_finished_when_its_ids_are_too_old(self):
        with days_ago(5):
            guest, account = new_cart(milk=2, tea=1), new_cart()
            with self.assertRaises(Crash):
                merge(guest, through(crash, Nth(1), account))
        self.assertEqual(stored(account), {"milk": 2})
        refuse_ids_older_than(3)
        with self.assertRaises(Crash):
            merge(through(crash, is_change, guest), account)
        merge(guest, account)
        self.assertEqual((stored(guest), stored(account)), ({}, {"milk": 2, "tea": 1}))

    def test_cart_that_exceeds_one_request_is_merged(self):
        guest, account = new_cart(), new_cart()
        skus = [f"{n}".ljust(8000, "x") for n in range(9)]
        for sku in skus:
            guest.change(add=[addition(sku, 1)], strict=True)
        with patch("recipes.MAX_REMOVED", 4):
            merge(guest, account)
        self.assertEqual((stored(guest), stored(account)), ({}, dict.fromkeys(skus, 1)))


class Shop(Case):
    """One browser, which submits the forms of the shop's pages."""

    def setUp(self):
        quiet = patch.object(shop.Handler, "log_message")
        quiet.start()
        self.addCleanup(quiet.stop)
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), shop.Handler)
        self.server.client = CLIENT
        Thread(target=self.server.serve_forever).start()
        self.addCleanup(self.server.server_close)
        self.addCleanup(self.server.shutdown)
        self.browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
        self.user = "".join(random.choices(string.ascii_lowercase, k=20))
        self.account = Cart(CLIENT, f"user-{self.user}")
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        self.open("/")

    def open(self, path, data=None):
        try:
            response = self.browser.open(urljoin(self.url, path), data, timeout=60)
        except HTTPError as error:
            response = error
        with response:
            self.url, self.html = response.url, response.read().decode()
            return response.status

    def form(self, action, containing=""):
        forms = re.findall(f'action="{action}">(.*?)</form>', self.html, re.DOTALL)
        form = next(form for form in forms if containing in form)
        fields = re.findall(r'"hidden" name="(\w+)" value="(.*?)"', form)
        return {name: unescape(value) for name, value in fields}

    def submit(self, action, containing="", **fields):
        return self.open(action, urlencode({**self.form(action, containing), **fields}).encode())

    @contextmanager
    def faulty(self, fault, is_hit=is_change):
        with patch.object(self.server, "client", through(fault, is_hit, self.account).client):
            yield

    def test_failed_checkout_is_finished_and_shown_by_the_next_page(self):
        self.submit("/login", user=self.user)
        self.submit("/add", '"tea"')
        with self.faulty(refuse):
            self.submit("/checkout")
            self.open("/")
            self.assertIn("1:<br>1 × Green tea", self.html)
            self.assertNotIn("/checkout", self.html)
        self.open("/")
        self.assertIn("1:<br>1 × Green tea", self.html)
        self.assertEqual(stored(self.account), {})

    def test_logout_finishes_a_failed_merge(self):
        self.submit("/add", '"tea"')
        with self.faulty(refuse):
            self.submit("/login", user=self.user)
        self.submit("/logout")
        self.assertIn("Your cart is empty", self.html)
        self.assertEqual(stored(self.account), {"tea": 1})

    def test_logout_never_returns_to_a_claimed_guest_cart(self):
        self.submit("/add", '"tea"')
        with self.faulty(refuse, lambda *request: re.search("guest.*/changes", request[2])):
            self.submit("/login", user=self.user)
            outdated = self.form("/add", '"milk"')
            self.submit("/logout")
        self.assertIn("could not save your guest cart", self.html)
        self.open("/add", urlencode(outdated).encode())
        self.assertIn("Your cart is empty", self.html)
        self.submit("/login", user=self.user)
        self.assertEqual(stored(self.account), {"tea": 1})

    def test_unconfirmed_addition_counts_once_and_its_url_does_not_affect_later_ones(self):
        self.submit("/login", user=self.user)
        with self.faulty(lose_response):
            self.submit("/add", '"tea"')
        url = self.url
        self.submit("/add", '"tea"')
        self.assertEqual(stored(self.account), {"tea": 1})
        self.open(url)
        self.submit("/add", '"tea"')
        self.assertEqual(stored(self.account), {"tea": 2})

    def test_repeated_form_of_a_removed_addition_gets_a_notice(self):
        form = self.form("/add", '"milk"')
        for _ in range(2):
            self.open("/add", urlencode(form).encode())
            self.assertNotIn('<p role="alert"', self.html)
        self.submit("/set", quantity=0)
        self.open("/add", urlencode(form).encode())
        self.assertIn("has since been removed", self.html)
        self.open("/add", urlencode({**form, "nonce": "another"}).encode())
        self.assertIn("Quantity of Oat milk", self.html)

    def test_forged_line_is_refused(self):
        self.submit("/login", user=self.user)
        self.submit("/add", '"tea"')
        line = self.form("/set")["line"]
        [add_id] = add_ids(self.account.read())
        for forged in line.replace("tea", "gold"), line.replace(add_id, new_id()):
            self.open("/")
            self.assertEqual(self.submit("/set", line=forged, quantity=5), 400)
        self.assertEqual(stored(self.account), {"tea": 1})


unittest.main()
