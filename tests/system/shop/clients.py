"""The Python client, the recipes and the shop, against the cluster that `run` starts."""

import json
import os
import random
import re
import socket
import string
import subprocess
import sys
import tempfile
import threading
import traceback
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count, product
from pathlib import Path
from unittest.mock import patch

import shop
from browser import Browser
from cartwheel import MAX_SENT, Cart, Client, Error, new_id, now_ms
from recipes import (
    CartChanged,
    add_ids,
    bind,
    checkout,
    claim_key,
    get,
    merge,
    merge_guests,
    noted_order,
    notes_cart,
    read_notes,
)

NODES = os.environ["NODES"].split()
ACCESS = {"token": os.environ["TOKEN"], "ca_file": "certs/ca.crt"}
CLIENT = Client(NODES, **ACCESS, timeout=10)
DAY_MS = 86_400_000
MAX_SESSION_CHARACTERS = 2048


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


def is_atomic(_node, _method, path, *_rest):
    return "/buckets/orders/" in path


def is_change_of(prefix):
    return lambda _node, _method, path, *_rest: re.match(f"/v1/carts/{prefix}.*/changes", path)


def is_clearing(*request):
    """Hits a checkout's first change of a `new_cart`, which follows its claim."""
    return is_change_of("cart")(*request)


def refusal(code):
    return json.dumps({"code": code, "error": "injected"})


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

    def serve(self, handler):
        """Starts an HTTP server for the rest of the test."""
        quiet = patch.object(handler, "log_message")
        quiet.start()
        self.addCleanup(quiet.stop)
        server = ThreadingHTTPServer(("127.0.0.1", 0), handler)
        server.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def stub(self, status, body):
        """Starts a server that gives every request the same response, and counts them."""

        class Handler(BaseHTTPRequestHandler):
            def respond(self):
                self.server.requests += 1
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                self.send_response(status)
                self.end_headers()
                self.wfile.write(body.encode())

            do_GET = do_POST = do_PUT = do_DELETE = respond

        server = self.serve(Handler)
        server.requests = 0
        return server


class Requests(Case):
    def test_token_and_ca_are_required(self):
        with self.fails("unauthorized"):
            Cart(Client(NODES, ca_file=ACCESS["ca_file"]), "ann").read()
        with self.fails("unreachable"):
            Cart(Client(NODES, ACCESS["token"]), "ann").read()

    def test_token_may_keep_the_line_ending_of_its_file(self):
        for ending in "\n", "\r\n":
            client = Client(NODES, ACCESS["token"] + ending, ACCESS["ca_file"], timeout=10)
            self.assertEqual(Cart(client, new_id()).read()["items"], [])

    def test_misplaced_or_malformed_token_is_refused_and_not_quoted(self):
        secret = ACCESS["token"]
        for call in [
            lambda: Client(NODES, f"{secret}\n{secret}"),
            lambda: Client(NODES, f"\ufeff{secret}"),
            lambda: Client([f"https://shop:{secret}@localhost"]),
            lambda: Cart(CLIENT, "ann", session=f"{secret}\n").read(),
        ]:
            with self.assertRaises(ValueError) as raised:
                call()
            self.assertNotIn(secret, "".join(traceback.format_exception(raised.exception)))

    def test_url_of_a_node_is_checked_when_the_client_is_created(self):
        urls = "n1:80", "ftp://n1", "http://:80", "http://n1:x", "http://n1:65536", "http://n1/v"
        for invalid in [], NODES[0], *([*NODES, url] for url in urls):
            with self.assertRaisesRegex(ValueError, "list of URLs"):
                Client(invalid)
        self.assertEqual(len(Client(["http://n1", "https://[::1]:80/"]).nodes), 2)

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

    def test_failover_from_a_refusing_node_at_which_the_next_request_does_not_start(self):
        for status, code in (401, "unauthorized"), (500, "internal"), (503, "unavailable"):
            node = self.stub(status, refusal(code))
            cart = Cart(Client([node.url, *NODES], **ACCESS), new_id())
            for _ in range(2):
                cart.add("milk")
            self.assertEqual((stored(cart), node.requests), ({"milk": 2}, 1))

    def test_response_of_a_proxy_is_an_unknown_outcome_despite_a_later_refusal(self):
        refusing = self.stub(400, refusal("cart_full"))
        bodies = "<html>", "null", "[]", '{"error":"busy"}', '{"version":1}'
        for status, body in product([200, 302, 404, 503], bodies):
            proxy = self.stub(status, body)
            with self.fails("unreachable", unknown=True):
                Cart(Client([proxy.url]), "ann").add("milk")
            with self.fails("cart_full", unknown=True):
                Cart(Client([proxy.url, refusing.url]), "ann").add("milk")

    def test_only_an_idempotent_request_is_repeated_after_an_unknown_outcome(self):
        key = "/v1/buckets/b/keys/k"
        cart = "/v1/carts/ann"
        for attempts, *request in [
            (2, "GET", key),
            (2, "PUT", key, 1, {"If-None-Match": "*"}),
            (2, "DELETE", key, None, {"if-match": '"1"'}),
            (2, "POST", f"{cart}/items", addition("tea", 1)),
            (2, "POST", f"{cart}/changes", {"remove": [new_id()]}),
            (1, "PUT", key, 1),
            (1, "POST", f"{cart}/items", {"sku": "tea"}),
            (1, "POST", f"{cart}/changes", {"add": [addition("tea", 1), {"sku": "tea"}]}),
        ]:
            lost = self.stub(504, refusal("unknown_outcome"))
            draining = self.stub(503, refusal("unavailable"))
            with self.fails("unknown_outcome", unknown=True):
                Client([lost.url]).request(*request)
            with self.fails("unavailable"):
                Client([draining.url]).request(*request)
            self.assertEqual((lost.requests, draining.requests), (attempts, 2), request)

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

    def test_quantity_that_is_not_a_whole_number_changes_nothing(self):
        cart = new_cart(milk=5)
        [line] = cart.read()["items"]
        for quantity in False, None, "", "3", 1.5, -1:
            with self.assertRaises(ValueError):
                cart.set_quantity(line, quantity)
        self.assertEqual(stored(cart), {"milk": 5})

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

    def test_setting_cancels_an_unknown_addition_with_another_spelling_of_its_attributes(self):
        cart = through(lose_response, is_change, new_cart())
        with self.fails("unknown_outcome", unknown=True):
            cart.add("tea", 1, {"b": 1.0, "a": 2})
        cart.client = CLIENT
        cart.set_quantity({"sku": "tea", "attributes": {"a": 2, "b": 1}, "add_ids": []}, 0)
        self.assertEqual(stored(cart), {})


class Checkout(Case):
    def test_concurrent_checkouts_place_one_order(self):
        cart = new_cart(milk=2)
        shown = add_ids(cart.read())
        carts = [Cart(CLIENT, cart.name) for _ in range(3)]
        with ThreadPoolExecutor() as pool:
            orders = list(pool.map(checkout, carts, 3 * [shown], 3 * [0]))
        self.assertEqual(orders, 3 * [get(CLIENT, claim_key(cart, 1))])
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
            checkout(through(crash, is_clearing, cart), add_ids(cart.read()), 0)
        cart.change(add=[addition("milk", 1)], strict=True)
        for last_shown, expected in enumerate([{"milk": 2}, {"milk": 1}]):
            order = checkout(cart, add_ids(cart.read()), last_shown)
            self.assertEqual((order["number"], quantities(order)), (last_shown + 1, expected))
        self.assertIsNone(checkout(cart, [], 2))

    def test_unfinished_order_is_returned_although_its_items_were_replaced(self):
        cart = new_cart(tea=2)
        with self.assertRaises(Crash):
            checkout(through(crash, is_clearing, cart), add_ids(cart.read()), 0)
        cart.set_quantity(cart.read()["items"][0], 3)
        self.assertEqual(quantities(checkout(cart, add_ids(cart.read()), 0)), {"tea": 2})
        self.assertIsNone(get(CLIENT, claim_key(cart, 2)))

    def test_nothing_is_ordered_unless_the_owners_store_what_was_shown(self):
        cart = new_cart(milk=2, tea=1)
        ids = list(add_ids(cart.read()))
        for shown in ids[:1], [*ids, new_id()]:
            with self.assertRaises(CartChanged):
                checkout(cart, shown, 0)
        self.assertIsNone(get(CLIENT, claim_key(cart, 1)))

    def test_order_is_finished_although_its_product_was_withdrawn_after_the_claim(self):
        cart = new_cart(tea=2)
        shown = add_ids(cart.read())
        with self.assertRaises(Crash):
            checkout(through(crash, is_clearing, cart), shown, 0, prices={"tea": 650})
        order = checkout(cart, shown, 0, prices={})
        self.assertEqual((quantities(order), stored(cart)), ({"tea": 2}, {}))
        self.assertEqual(order["total_cents"], 1300)

    def test_wrong_hint_neither_repeats_nor_skips_an_order(self):
        cart = new_cart()
        for last_shown, expected in (0, 1), (1, 2), (0, 2), (9, 3):
            cart.change(add=[addition("tea", 1)], strict=True)
            order = checkout(cart, add_ids(cart.read()), last_shown)
            self.assertEqual(order["number"], expected)
        self.assertEqual((quantities(order), stored(cart)), ({"tea": 2}, {}))

    def test_no_path_has_an_encoded_slash(self):
        cart = through(crash, lambda *request: "%2F" in request[2], Cart(CLIENT, new_id()))
        cart.change(add=[addition("tea", 1)], strict=True)
        self.assertEqual(checkout(cart, add_ids(cart.read()), 0)["number"], 1)

    def test_order_that_exceeds_a_note_is_noted_without_its_items(self):
        cart = new_cart(**{"x" * 8192: 1})
        checkout(cart, add_ids(cart.read()), 0)
        noted = noted_order(read_notes(cart))
        self.assertEqual((noted["number"], noted["items"]), (1, []))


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
            bind(guest, account)
            with suppress(Crash):
                merge_guests(through(fault, nth, account))
            merge_guests(account)
            self.assertEqual((stored(guest), stored(account)), ({}, {"milk": 3, "tea": 1}))

    def test_addition_that_arrives_after_the_merge_is_merged_before_the_guest_is_forgotten(self):
        guest, account = new_cart(milk=2), new_cart()
        bind(guest, account)
        for _ in range(2):
            merge_guests(account)
        guest.change(add=[addition("milk", 1)], strict=True)
        with patch("recipes.RECHECK_MS", -DAY_MS):
            merge_guests(account)
        self.assertEqual((stored(account), stored(notes_cart(account))), ({"milk": 3}, {}))

    def test_unavailable_guest_cart_does_not_hold_up_the_others(self):
        guests = [Cart(CLIENT, f"{prefix}-{new_id()}") for prefix in "abc"]
        account = new_cart()
        for guest in guests:
            guest.change(add=[addition("tea", 1)], strict=True)
            bind(guest, account)
        with self.fails("unavailable"):
            merge_guests(through(refuse, lambda *request: "/b-" in request[2], account))
        self.assertEqual(stored(account), {"tea": 2})

    def test_invalid_stored_attributes_are_copied_as_a_string(self):
        def reject(_send):
            raise Error("invalid_request", "injected", status=400)

        guest, account = new_cart(), new_cart()
        guest.change(add=[addition("shirt", 2, attributes={"id": 7})], strict=True)
        is_old = lambda *request: is_change(*request) and b'{"id":7}' in request[3]
        merge(guest, through(reject, is_old, account))
        self.assertEqual((stored(guest), stored(account)), ({}, {"shirt": 2}))
        self.assertEqual(account.read()["items"][0]["attributes"], '{"id": 7}')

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
            finished, buyer = new_cart(milk=2), new_cart()
            merge(finished, buyer)
        self.assertEqual(stored(account), {"milk": 2})
        checkout(buyer, add_ids(buyer.read()), 0)
        refuse_ids_older_than(3)

        # A late addition makes the merge go through the finished claim again.
        finished.change(add=[addition("tea", 1)], strict=True)
        merge(finished, buyer)
        self.assertEqual(stored(buyer), {"tea": 1})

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


class Process(Case):
    """The shop as a process, with a home directory of its own."""

    def setUp(self):
        home = tempfile.TemporaryDirectory()
        self.addCleanup(home.cleanup)
        self.home = Path(home.name)
        self.file = self.home / ".local/state/cartwheel-shop/secret"

    @contextmanager
    def start(self, **variables):
        command = [sys.executable, shop.__file__, "--port", "0", "--ca", ACCESS["ca_file"], *NODES]
        command += ["--timeout", "10"]
        env = {**os.environ, "HOME": str(self.home), "XDG_STATE_HOME": "", "SHOP_SECRET": ""}
        env.update({"CARTWHEEL_TOKEN": ACCESS["token"], **variables})
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(command, env=env, text=True, **pipes) as process:
            try:
                yield process
            finally:
                process.terminate()

    def url(self, process):
        return process.stdout.readline().split()[-1]

    def test_order_over_tls_needs_a_valid_token(self):
        with self.start(CARTWHEEL_TOKEN="invalid") as process:
            browser = Browser(self.url(process))
            self.assertIn("cannot show your cart", browser.html)
            self.assertEqual(browser.submit("/add", '"milk"'), 503)
        with self.start() as process:
            browser.open(self.url(process))
            browser.submit("/login", user="tls")
            browser.submit("/add", '"tea"')
            browser.check_out()
        self.assertIn("Thank you for order 1", browser.html)
        self.assertEqual(quantities(get(CLIENT, "user-tls.1")), {"tea": 1})

    def test_guest_keeps_her_cart_after_a_restart_but_not_with_another_secret(self):
        with self.start() as process:
            browser = Browser(self.url(process))
            browser.submit("/add", '"tea"')
        with self.start() as process:
            browser.open(self.url(process))
        self.assertIn("Green tea", browser.lines())
        self.assertEqual(self.file.stat().st_mode & 0o777, 0o600)
        self.assertEqual(list(self.file.parent.iterdir()), [self.file])
        with self.start(XDG_STATE_HOME=str(self.home / "other")) as process:
            browser.open(self.url(process))
        self.assertNotIn("Green tea", browser.lines())

    def test_secret_from_the_environment_needs_no_file(self):
        with self.start(SHOP_SECRET="given") as process:
            Browser(self.url(process))
        self.assertEqual(list(self.home.iterdir()), [])

    def test_empty_secret_is_refused(self):
        self.file.parent.mkdir(parents=True)
        self.file.write_text("\n")
        with self.start() as process:
            self.assertNotIn("is open", process.stdout.readline())
            self.assertIn(f"{self.file} is empty", process.stdout.read())


class Shop(Case):
    """The shop, and one browser."""

    def setUp(self):
        # Tests retry a background task themselves, unless they set other pauses.
        settings = patch("shop.BACKOFF", [0]), patch("shop.MERGE_HEAD_START", None)
        for setting in *settings, patch("shop.RECHECK", []), patch("shop.print"):
            setting.start()
            self.addCleanup(setting.stop)
        self.addCleanup(self.await_background)
        self.server = self.serve(shop.Handler)
        self.server.client = CLIENT
        self.user = "".join(random.choices(string.ascii_lowercase, k=20))
        self.account = Cart(CLIENT, f"user-{self.user}")
        self.browser = Browser(self.server.url)

    def await_background(self):
        for thread in threading.enumerate():
            if thread.name.startswith("background"):
                thread.join()

    def log_in(self, browser=None):
        (browser or self.browser).submit("/login", user=self.user)
        self.await_background()

    def add(self, sku):
        self.browser.submit("/add", f'"{sku}"')

    def pending(self, browser=None):
        """Returns the lines that the page shows as not yet merged or confirmed."""
        section = (browser or self.browser).html.partition('<section class="pending"')[2]
        self.assertNotIn("<form", section)
        return re.findall("<li><h3>(.*?)<span>", section)

    @contextmanager
    def faulty(self, fault, is_hit=is_change):
        with patch.object(self.server, "client", through(fault, is_hit, self.account).client):
            yield

    def deliver(self, other):
        """Stores another browser's cookies in ours, as if they came with a late response."""
        for cookie in other.cookies:
            self.browser.cookies.set_cookie(cookie)

    def test_guest_carts_that_two_tabs_have_filled_are_both_shown_and_merged(self):
        late = Browser(self.server.url)
        late.submit("/add", '"milk"')
        self.add("tea")
        self.deliver(late)
        self.browser.open("/")
        shown = [f"1 × {name}" for name in self.browser.lines()] + self.pending()
        self.assertCountEqual(shown, ["1 × Green tea", "1 × Oat milk"])
        self.log_in()
        self.assertEqual(stored(self.account), {"tea": 1, "milk": 1})

    def test_first_addition_of_another_tab_during_the_login_is_merged(self):
        other = Browser(self.server.url)
        self.deliver(other)
        self.log_in()
        other.submit("/add", '"milk"')
        merge_guests(self.account)
        self.assertEqual(stored(self.account), {"milk": 1})

    def test_guest_cart_that_arrives_after_the_login_is_merged(self):
        late = Browser(self.server.url)
        late.submit("/add", '"milk"')
        self.log_in()
        self.deliver(late)
        self.browser.open("/")
        self.await_background()
        self.assertEqual(stored(self.account), {"milk": 1})

    def test_quantities_change_although_neither_the_notes_nor_an_order_can_be_read(self):
        self.log_in()
        self.add("tea")
        with self.faulty(refuse, lambda *request: "notes" in request[2] or is_atomic(*request)):
            self.server.client.deadline = 0
            for action, label, quantity in ("/add", "One more", 2), ("/remove", "One fewer", 1):
                self.assertEqual(self.browser.submit(action, label), 200)
                self.assertEqual(self.browser.lines(), {"Green tea": quantity})

    def test_page_makes_two_sloppy_reads_whatever_the_history(self):
        for _ in range(3):
            self.add("tea")
            self.log_in()
            self.browser.check_out()
            self.browser.submit("/logout")
        self.log_in()
        self.add("milk")
        paths = []
        with self.faulty(crash, lambda *request: paths.append(request[2].partition("?timeout")[0])):
            self.browser.open("/")
        self.assertEqual(paths, [notes_cart(self.account).path, self.account.path])
        self.assertIn("last order was number 3:<br>1 × Green tea", self.browser.html)

    def test_pages_and_logout_do_not_wait_for_consensus_and_the_merge_needs_no_click(self):
        is_healed = threading.Event()
        self.addCleanup(is_healed.set)

        def hang(_send):
            is_healed.wait()
            raise Error("unavailable", "injected", status=503)

        self.add("tea")
        with (
            patch("shop.BACKOFF", [0, 0]),
            patch("shop.MERGE_HEAD_START", 0),
            self.faulty(hang, lambda *request: is_atomic(*request) and not is_healed.is_set()),
        ):
            self.server.client.deadline = 0
            self.browser.submit("/login", user=self.user)
            self.assertEqual(self.pending(), ["1 × Green tea"])
            self.browser.submit("/logout")
        self.assertIn("Your cart is empty", self.browser.html)
        is_healed.set()
        self.await_background()
        self.assertEqual(stored(self.account), {"tea": 1})

    def test_pending_guest_carts_follow_their_account_to_another_browser(self):
        with self.faulty(refuse, is_atomic):
            for sku in "tea", "milk":
                self.add(sku)
                self.log_in()
                self.browser.submit("/logout")
            self.browser.submit("/login", user="somebody")
            self.assertEqual(self.pending(), [])
            tablet = Browser(self.server.url)
            self.log_in(tablet)
            self.assertCountEqual(self.pending(tablet), ["1 × Green tea", "1 × Oat milk"])
        tablet.open("/")
        self.await_background()
        self.assertEqual(stored(self.account), {"tea": 1, "milk": 1})

    def test_pending_guest_cart_does_not_block_an_order_and_is_not_in_it(self):
        self.add("tea")
        with self.faulty(refuse, lambda *request: "/keys/guest" in request[2]):
            self.log_in()
            self.add("milk")
            self.browser.check_out()
            self.assertIn("order 1:<br>1 × Oat milk at €2.40<br>Total", self.browser.html)
            self.browser.open("/")
        self.assertEqual(self.pending(), ["1 × Green tea"])

    def test_copies_of_an_unfinished_merge_cannot_be_changed_or_ordered(self):
        self.account.change(add=[addition("tea", 5)], strict=True)
        self.add("tea")
        self.add("milk")
        with self.faulty(refuse, is_change_of("guest")):
            self.log_in()
        self.assertEqual(stored(self.account), {"tea": 6, "milk": 1})
        self.assertCountEqual(self.pending(), ["1 × Green tea", "1 × Oat milk"])
        self.assertEqual(self.browser.lines(), {"Green tea": 5})
        self.assertNotIn("Check out", self.browser.html)
        self.browser.submit("/remove", "Remove")
        self.await_background()
        self.assertEqual(stored(self.account), {"tea": 1, "milk": 1})

    def test_login_fails_unless_the_guest_cart_is_bound(self):
        self.add("tea")
        with self.faulty(refuse, is_change_of("notes")):
            self.assertEqual(self.browser.submit("/login", user=self.user), 503)
        self.browser.open("/")
        self.assertIn("Green tea", self.browser.lines())
        self.log_in()
        self.assertEqual(stored(self.account), {"tea": 1})

    def test_addition_in_flight_during_a_login_is_merged_without_a_click(self):
        has_arrived = threading.Event()
        self.addCleanup(has_arrived.set)

        def pauses():
            has_arrived.wait()
            yield 0

        self.add("tea")
        with patch("shop.RECHECK", pauses()), patch("recipes.bind", wraps=bind) as bound:
            self.browser.submit("/login", user=self.user)
        bound.call_args.args[0].change(add=[addition("milk", 1)], strict=True)
        has_arrived.set()
        self.await_background()
        self.assertEqual(stored(self.account), {"tea": 1, "milk": 1})

    def test_outdated_page_revives_nothing_that_another_device_has_changed_and_ordered(self):
        self.log_in()
        self.add("tea")
        self.add("tea")
        [more] = self.browser.forms("/add", "One more")
        [fewer] = self.browser.forms("/remove", "One fewer")
        self.account.set_quantity(self.account.read()["items"][0], 5)
        checkout(self.account, add_ids(self.account.read()), 0)
        self.browser.open("/remove", fewer)
        self.assertEqual(stored(self.account), {})
        self.assertIn("last order was number 1:<br>5 × Green tea", self.browser.html)
        self.browser.open("/add", more)
        self.assertEqual(stored(self.account), {"tea": 1})

    def test_repeated_removal_counts_once_and_a_larger_addition_is_only_removed_whole(self):
        self.account.change(add=[addition("tea", 3), addition("tea", 1, setting=True)], strict=True)
        self.log_in()
        self.assertIn('"One fewer Green tea" disabled', self.browser.html)
        self.add("tea")
        self.add("tea")
        [fewer] = self.browser.forms("/remove", "One fewer")
        for _ in range(2):
            self.browser.open("/remove", fewer)
            self.assertEqual(self.browser.lines(), {"Green tea": 5})
        self.browser.submit("/remove", "Remove Green tea")
        self.assertEqual(stored(self.account), {})

    def test_size_stays_chosen_and_one_more_has_the_size_of_its_line(self):
        self.browser.submit("/add", '"shirt"', size="L")
        self.assertEqual(re.findall("<option selected>(.)", self.browser.html), ["L"])
        self.browser.submit("/add", "One more")
        self.assertEqual(self.browser.lines(), {"Linen shirt (L)": 2})

    def test_form_of_another_user_or_site_is_outdated(self):
        [of_guest] = self.browser.forms("/add", '"milk"')
        self.log_in()
        [of_user] = self.browser.forms("/add", '"milk"')
        self.browser.open("/add", of_guest)
        self.assertIn("out of date", self.browser.html)
        with patch.object(self.browser.opener, "addheaders", [("Sec-Fetch-Site", "same-site")]):
            self.browser.open("/add", of_user)
        self.assertIn("out of date", self.browser.html)
        self.browser.submit("/logout")
        self.browser.open("/add", of_user)
        self.assertIn("out of date", self.browser.html)
        self.assertEqual((self.browser.lines(), stored(self.account)), ({}, {}))

    def test_cookies_of_unused_guests_and_of_other_secrets_do_not_pile_up(self):
        for _ in range(20):
            self.deliver(Browser(self.server.url))
        self.assertEqual(len(self.browser.cookies), 1)
        for n in range(20):
            with patch("cookie_secret.load", return_value=b"secret %d" % n):
                self.browser.open("/")
                self.add("tea")
            self.assertEqual(len(self.browser.cookies), 2)

    def test_login_of_the_released_shop_carries_over(self):
        [cookie] = self.browser.cookies
        self.browser.cookies.clear()
        identity = {"user": self.user, "cart": self.account.name, "csrf": "0" * 32}
        cookie.name = "visitor-0123456789abcdef"
        cookie.value = shop.sign(cookie.name, shop.encode(identity))
        self.browser.cookies.set_cookie(cookie)
        self.browser.open("/")
        self.add("tea")
        self.assertEqual(stored(self.account), {"tea": 1})
        self.browser.submit("/logout")
        self.assertNotIn(self.user, self.browser.html)

    def test_failed_checkout_is_finished_in_the_background(self):
        self.log_in()
        self.add("tea")
        first = Nth(0)
        with self.faulty(refuse, lambda *request: is_change_of("user")(*request) and first()):
            self.server.client.deadline = 0
            self.assertEqual(self.browser.check_out(), 503)
        self.await_background()
        self.browser.open("/")
        self.assertIn("last order was number 1:<br>1 × Green tea", self.browser.html)
        self.assertEqual(stored(self.account), {})

    def test_items_of_an_unconfirmed_checkout_are_set_apart_until_it_is_finished(self):
        self.log_in()
        self.add("tea")
        self.add("milk")
        with patch("recipes.MAX_NOTE_IDS", 1), self.faulty(refuse, is_change_of("user")):
            self.assertEqual(self.browser.check_out(), 503)
            self.account.change(add=[addition("tea", 5)], strict=True)
            tablet = Browser(self.server.url)
            self.log_in(tablet)
        self.assertIn("may already be ordered", " ".join(tablet.html.split()))
        self.assertCountEqual(self.pending(tablet), ["1 × Green tea", "1 × Oat milk"])
        self.assertEqual(tablet.lines(), {"Green tea": 5})
        self.assertNotIn("Check out", tablet.html)
        for _ in range(2):
            tablet.open("/")
            self.await_background()
        self.assertEqual((self.pending(tablet), stored(self.account)), ([], {"tea": 5}))
        self.assertIn("last order was number 1:", tablet.html)

    def test_items_return_to_the_cart_if_an_unconfirmed_checkout_placed_no_order(self):
        self.log_in()
        self.add("tea")
        with patch("shop.BACKOFF", []), self.faulty(refuse, lambda *request: request[1] == "PUT"):
            self.assertEqual(self.browser.check_out(), 503)
        for expected in ["1 × Green tea"], []:
            self.browser.open("/")
            self.await_background()
            self.assertEqual(self.pending(), expected)
        self.browser.check_out()
        self.assertIn("Thank you for order 1", self.browser.html)

    def test_checkout_reports_an_order_that_its_page_did_not_show(self):
        self.log_in()
        self.add("tea")
        shown = add_ids(self.account.read())
        self.add("milk")
        [form] = self.browser.order_forms()
        self.browser.open("/")
        self.browser.submit("/remove", "Remove Oat milk")
        checkout(self.account, shown, 0, {"tea": 650})
        self.add("milk")
        self.browser.open("/checkout", form)
        self.assertIn("already placed", self.browser.html)
        self.assertIn("order 1:<br>1 × Green tea at €6.50<br>Total", self.browser.html)
        self.assertEqual(stored(self.account), {"milk": 1})

    def test_withdrawn_product_has_no_price_and_is_not_ordered_even_from_an_older_page(self):
        self.log_in()
        self.add("tea")
        self.add("milk")
        self.browser.open("/checkout")
        with patch.dict(shop.page.CATALOGUE):
            del shop.page.CATALOGUE["tea"]
            self.browser.submit("/checkout")
            self.assertIsNone(get(CLIENT, claim_key(self.account, 1)))
            self.assertIn("no longer available", self.browser.html)
            self.assertNotIn("€0.00", self.browser.html)
            self.assertEqual(self.browser.forms("/checkout"), [])
            self.browser.open("/")
            self.browser.submit("/remove", "Remove tea")
            self.browser.check_out()
        self.assertIn("order 1:<br>1 × Oat milk at €2.40<br>Total", self.browser.html)

    def test_order_is_placed_only_at_the_prices_shown_and_keeps_them(self):
        self.log_in()
        self.add("tea")
        self.add("tea")
        catalogue = shop.page.CATALOGUE
        self.browser.open("/checkout")
        with patch.dict(catalogue, tea=catalogue["tea"]._replace(cents=700)):
            self.browser.submit("/checkout")
            self.assertIsNone(get(CLIENT, claim_key(self.account, 1)))
            self.assertIn("A price or a product has changed", self.browser.html)
            self.browser.check_out()
        order = get(CLIENT, claim_key(self.account, 1))
        self.assertEqual((order["items"][0]["unit_cents"], order["total_cents"]), (700, 1400))
        self.browser.open("/")
        self.assertIn("2 × Green tea at €7.00<br>Total: €14.00", self.browser.html)

    def test_order_without_prices_is_shown_without_them(self):
        self.log_in()
        self.add("tea")
        checkout(self.account, add_ids(self.account.read()), 0)
        self.browser.open("/")
        self.assertIn("last order was number 1:<br>1 × Green tea</p>", self.browser.html)

    def test_only_the_page_after_a_checkout_thanks_for_it(self):
        self.log_in()
        self.add("tea")
        self.browser.check_out()
        self.assertIn("Thank you", self.browser.html)
        self.browser.open("/checkout")
        self.assertNotIn("Thank you", self.browser.html)

    def test_fullest_response_fits_in_the_default_header_buffer_of_nginx(self):
        def fill(visitor, *_url):
            visitor.identity.pop("is_unused")
            visitor.cart.session = "A" * MAX_SESSION_CHARACTERS
            return ""

        names = [shop.cookie_name({"cart": f"guest-{n:032}"}) for n in range(100)]
        invalid = "".join(f"; {name}=invalid" for name in names)
        with (
            patch.object(shop.Visitor, "show", fill),
            socket.create_connection(self.server.server_address) as link,
        ):
            link.sendall(f"GET / HTTP/1.0\r\nCookie: unrelated=1{invalid}\r\n\r\n".encode())
            headers = link.makefile("rb").read()
        self.assertEqual(headers.count(b"Set-Cookie"), 2 + shop.MAX_DELETED_COOKIES)
        self.assertNotIn(b"unrelated", headers)
        # This leaves room for a Location, and for Secure on each cookie.
        self.assertLess(len(headers), 4096 - 200)

    def test_cookie_of_a_guest_outlasts_a_login_and_is_sent_only_when_it_changes(self):
        def days_left():
            [cookie] = [each for each in self.browser.cookies if "visitor" in each.name]
            return round((cookie.expires - now_ms() / 1000) / 86_400)

        self.assertEqual(days_left(), 400)
        self.log_in()
        self.assertEqual(days_left(), 30)
        self.browser.submit("/logout")
        self.assertEqual(days_left(), 400)
        with self.browser.opener.open(self.server.url) as response:
            self.assertNotIn("visitor", str(response.headers))

    def test_cart_remembers_no_more_than_fits_in_a_cookie(self):
        for n in range(MAX_SENT + 1):
            self.account.set_quantity({"sku": f"{n}", "add_ids": []}, 1)
        self.assertEqual([len(key) for key in self.account.sent.values()], MAX_SENT * [8])

    def test_unconfirmed_addition_counts_once_and_its_url_does_not_affect_later_ones(self):
        self.log_in()
        with self.faulty(lose_response):
            self.add("tea")
        url = self.browser.url
        self.add("tea")
        self.assertEqual(stored(self.account), {"tea": 1})
        self.browser.open(url)
        self.add("tea")
        self.assertEqual(stored(self.account), {"tea": 2})

    def test_repeated_form_of_a_removed_addition_gets_a_notice(self):
        [form] = self.browser.forms("/add", '"milk"')
        for _ in range(2):
            self.browser.open("/add", form)
            self.assertNotIn('<p role="alert"', self.browser.html)
        self.browser.submit("/remove", "Remove")
        self.browser.open("/add", form)
        self.assertIn("has since been removed", self.browser.html)
        self.browser.open("/add", {**form, "nonce": "another"})
        self.assertIn("Oat milk", self.browser.lines())

    def test_invalid_form_is_refused(self):
        self.log_in()
        self.add("tea")
        for action, fields in [
            ("/add", {"sku": "<b>gold"}),
            ("/add", {"size": "<b>"}),
            ("/add", {"time": now_ms() + DAY_MS}),
            ("/add", {"add_id": "<b>"}),
            ("/remove", {"ids": "<b>"}),
        ]:
            self.browser.open("/")
            self.assertEqual(self.browser.submit(action, "Green tea", **fields), 400, fields)
            self.assertIn("Back to the shop", self.browser.html)
            self.assertNotIn("<b>", self.browser.html)
        self.assertEqual(stored(self.account), {"tea": 1})


unittest.main()
