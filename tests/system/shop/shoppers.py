"""Several shoppers log in, edit, check out and log out while nodes are killed.

After healing, every acknowledged addition that nobody removed must count exactly once, in its
account's cart or in one of its orders. Where nginx is installed, it runs before the shop, as the
tutorial says, and with its defaults before each node, where it decodes paths and sends errors of
its own.

Arguments: the port of `cartwheel dev`, and a seed, which fixes the choices but not the timing.
"""

import json
import os
import random
import shutil
import socket
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from threading import Event
from urllib.request import ProxyHandler, Request, build_opener

import recipes
from browser import Browser
from cartwheel import Cart, Client, Error, derive_id
from page import CATALOGUE

PORT, SEED = map(int, sys.argv[1:])
NODES = {f"n{n}": f"http://127.0.0.1:{PORT + 79 + n}" for n in range(1, 6)}
CLIENT = Client(NODES.values(), timeout=10, deadline=30)
USERS = ["ada", "ben"]
# Each user has two browsers. Both add tea and milk, and each edits only its own product.
EDITED = ["shirt", "socks"]
FAULT_SECONDS = 30
# Only a failing test waits this long.
PATIENCE_SECONDS = 120


def eventually(check):
    """Repeats `check` until it passes, and returns its result."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return check()
        except (AssertionError, OSError, Error):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def dev(path, value=None):
    """Sends a GET, or with a value a PUT, to the console's port, and returns the body."""
    request = Request(f"http://127.0.0.1:{PORT + 79}{path}")
    if value:
        request.method = "PUT"
        request.data = json.dumps(value).encode()
        request.add_header("Content-Type", "application/json")
    with build_opener(ProxyHandler({})).open(request, timeout=PATIENCE_SECONDS) as response:
        return response.read()


def assert_settled():
    status = json.loads(dev("/v1/status"))
    assert status["healthy"], status
    assert not any(node["hints"] or node["suspects"] for node in status["nodes"]), status


@contextmanager
def running(command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


def free_ports(number):
    """Returns unused ports below the ephemeral range, which no connection can take meanwhile."""
    ports = []
    for port in count(PORT + 100):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        ports.append(port)
        if len(ports) == number:
            return ports


def start_nginx(stack, program, upstreams, directives=""):
    """Starts a proxy for each URL, and returns the proxies' URLs."""
    ports = free_ports(len(upstreams))
    servers = [
        f"server {{ listen 127.0.0.1:{port}; location / {{ {directives} proxy_pass {url}/; }} }}"
        for port, url in zip(ports, upstreams)
    ]
    kinds = "client_body proxy fastcgi uwsgi scgi".split()
    paths = [f"{kind}_temp_path {kind};" for kind in kinds]
    directory = Path(f"nginx-{ports[0]}").resolve()
    directory.mkdir()
    (directory / "nginx.conf").write_text(
        "daemon off; master_process off; pid nginx.pid; error_log error.log; events {}\n"
        f"http {{ access_log off; {' '.join(paths + servers)} }}\n"
    )
    stack.enter_context(running([program, "-p", directory, "-c", "nginx.conf"]))
    eventually(lambda: socket.create_connection(("127.0.0.1", ports[-1])).close())
    return [f"http://127.0.0.1:{port}" for port in ports]


def start_shop(stack):
    """Starts the shop, behind nginx if possible, and returns its URL."""
    nginx = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
    if not nginx:
        print("skipped: nginx is not installed, so the shoppers use no proxy")
    nodes = start_nginx(stack, nginx, NODES.values()) if nginx else NODES.values()
    [port] = free_ports(1)
    command = [sys.executable, "-m", "shop", "--port", str(port), *nodes]
    with open("shop.log", "w") as log:
        stack.enter_context(running(command, stdout=log, stderr=log))
    eventually(lambda: socket.create_connection(("127.0.0.1", port)).close())
    url = f"http://127.0.0.1:{port}"
    pass_host = "proxy_set_header Host $http_host;"
    return start_nginx(stack, nginx, [url], pass_host)[0] if nginx else url


def copy_of(add_id):
    """Returns what follows the timestamp in the id of this addition's copy."""
    return derive_id(0, add_id)[14:]


class Shopper(Browser):
    """One browser, and a record of what the shop has acknowledged to it."""

    def __init__(self, url, user, edited):
        super().__init__(url)
        self.user = user
        self.edited = edited
        self.rng = random.Random(f"{SEED} {user} {edited}")
        self.added = {}  # The SKU of each addition, by id.
        self.removed = set()
        self.checkout_forms = []  # That of the latest page that had one, as in an open tab.
        self.tally = Counter()

    def confirm(self, action, form, notices=()):
        """Submits a form, and presses "Try again" until the shop confirms it."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (status := self.open(action, form)) != 200:
            assert status == 503 and time.monotonic() < deadline, (action, status, self.html)
            self.tally["retries"] += 1
            [form] = self.forms(action)
        assert self.url.endswith(("/", *notices)), self.url
        self.tally[action] += 1

    def add(self):
        sku = self.rng.choice(["tea", "milk", self.edited])
        [form] = self.forms("/add", f'"Add {CATALOGUE[sku].name}"')
        size = self.rng.choice("SM") if sku == self.edited else None
        self.confirm("/add", {**form, "size": size or ""}, ["=removed", f"={size}"])
        self.added[derive_id(int(form["time"]), form["nonce"], sku, size)] = sku

    def edit(self):
        """Presses "One fewer" or "Remove"."""
        if forms := self.forms("/remove", CATALOGUE[self.edited].name):
            form = self.rng.choice(forms)
            self.confirm("/remove", form)
            self.removed.update(add_id[14:] for add_id in form["ids"].split())

    def try_to_order(self):
        """Tries once, and walks away from a failure."""
        self.checkout_forms = self.order_forms() or self.checkout_forms
        for form in self.checkout_forms:
            status = self.open("/checkout", form)
            assert status in (200, 503), (status, self.html)
            self.tally["/checkout" if status == 200 else "failed checkouts"] += 1
        assert self.open("/") == 200, self.html

    def log_in_or_out(self):
        if forms := self.forms("/login"):
            self.confirm("/login", {**forms[0], "user": self.user})
        else:
            self.confirm("/logout", self.forms("/logout")[0])
            self.checkout_forms = []

    def await_checkout_form(self):
        self.checkout_forms = self.order_forms()
        assert self.checkout_forms, self.html

    def prepare(self):
        """Logs in with an item, so that the run begins with concurrent checkouts."""
        self.add()
        self.log_in_or_out()
        eventually(self.await_checkout_form)

    def shop(self, is_over):
        self.try_to_order()
        actions = [self.add, self.edit, self.try_to_order, self.log_in_or_out]
        while not is_over.wait(self.rng.uniform(0, 0.4)):
            self.rng.choices(actions, weights=[4, 2, 2, 2])[0]()
            self.tally["pages with a pending cart"] += 'class="pending"' in self.html
        # A guest cart belongs to no account.
        if self.forms("/login"):
            self.log_in_or_out()

    def assert_merged(self):
        assert self.open("/") == 200 and 'class="pending"' not in self.html, self.html

    def assert_counted(self, additions):
        """Checks this browser's acknowledged changes against its account's additions."""
        suffixes = Counter(addition["add_id"][14:] for addition in additions)
        for add_id, sku in self.added.items():
            names = {add_id[14:], copy_of(add_id)}
            times = sum(suffixes[name] for name in names)
            allowed = (0, 1) if names & self.removed else (1,)
            assert times in allowed, f"{self.user}: {sku} {add_id} counts {times} times"


def kill_nodes(rng):
    deadline = time.monotonic() + FAULT_SECONDS
    while time.monotonic() < deadline:
        time.sleep(rng.uniform(2, 4))
        victims = rng.sample(list(NODES), rng.choice([2, 3]))
        for name in victims:
            dev(f"/dev/faults/{name}", "kill")
        # The outage outlasts the client's retries, so that merges and checkouts fail.
        time.sleep(rng.uniform(8, 12))
        for name in victims:
            dev(f"/dev/faults/{name}", "heal")


def lines_of(user):
    """Returns the lines of a user's orders and cart, after finishing an abandoned checkout."""
    cart = Cart(CLIENT, f"user-{user}")
    last = recipes.number(recipes.finish_last_order(cart, hint=0))
    orders = [recipes.get(CLIENT, recipes.claim_key(cart, n + 1)) for n in range(last)]
    return [line for part in [*orders, cart.read(strict=True)] for line in part["items"]]


def assert_account(user, shoppers):
    lines = lines_of(user)
    additions = [{**each, "sku": line["sku"]} for line in lines for each in line["additions"]]
    for shopper in shoppers:
        shopper.assert_counted(additions)
    for sku in "tea", "milk":
        added = sum(list(shopper.added.values()).count(sku) for shopper in shoppers)
        found = sum(line["quantity"] for line in lines if line["sku"] == sku)
        assert found == added, f"{user} added {added} of {sku}, and has {found}"


def main():
    print(f"several shoppers while nodes are killed, with SHOP_SEED={SEED}", flush=True)
    with ExitStack() as stack:
        url = start_shop(stack)
        shoppers = [Shopper(url, user, edited) for user in USERS for edited in EDITED]
        for shopper in shoppers:
            shopper.prepare()
        is_over = Event()
        with ThreadPoolExecutor(len(shoppers)) as pool:
            runs = [pool.submit(shopper.shop, is_over) for shopper in shoppers]
            try:
                kill_nodes(random.Random(SEED))
            finally:
                is_over.set()
        for run in runs:
            run.result()
        tally = sum((shopper.tally for shopper in shoppers), Counter())
        print(dict(sorted(tally.items())))
        assert tally["/checkout"] + tally["failed checkouts"], "nobody has tried to check out"

        eventually(assert_settled)
        for shopper in shoppers:
            eventually(shopper.assert_merged)
        for user in USERS:
            own = [shopper for shopper in shoppers if shopper.user == user]
            eventually(lambda: assert_account(user, own))
    print("every acknowledged addition counts exactly once")


main()
