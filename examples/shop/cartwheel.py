"""A client for Cartwheel's HTTP API, to copy into your project. It needs only the standard library.

    client = Client(["http://127.0.0.1:7480", "http://127.0.0.1:7481"])
    cart = Cart(client, "ann")
    cart.add("shirt", 2, {"size": "M"})
    cart.set_quantity(cart.read()["items"][0], 3)

cartwheel.mjs is the same client in JavaScript.
"""

import hashlib
import http.client
import json
import re
import secrets
import ssl
import time
import uuid
from contextlib import closing
from urllib.parse import quote, urlsplit

# The number of its own additions that a Cart remembers, so that they and its session token fit in
# the 4 KiB of response headers that nginx allows by default.
MAX_SENT = 16


class Error(Exception):
    """A failed request. If `unknown` is true, it may have taken effect, or may still.

    `code` is the API's error code, or "unreachable" if no node responded; `status` is then None.
    With "add_id_too_old", `floor_ms` is the latest timestamp that is refused.
    """

    def __init__(self, code, message, unknown=False, status=None, floor_ms=None):
        super().__init__(f"{code}: {message.removeprefix(f'{code}: ')}")
        self.code = code
        self.unknown = unknown
        self.status = status
        self.floor_ms = floor_ms


def to_json(value, sort_keys=False):
    return json.dumps(value, sort_keys=sort_keys, separators=(",", ":"), ensure_ascii=False)


def now_ms():
    return time.time_ns() // 1_000_000


def derive_id(unix_ms, *parts):
    """Returns a version 7 UUID with this timestamp. The same arguments give the same id."""
    raw = bytearray(unix_ms.to_bytes(6, "big") + _digest(parts)[:10])
    raw[6] = 0x70 | (raw[6] & 0x0F)
    raw[8] = 0x80 | (raw[8] & 0x3F)
    return str(uuid.UUID(bytes=bytes(raw)))


def new_id(unix_ms=None):
    """Returns a random version 7 UUID."""
    return derive_id(unix_ms or now_ms(), secrets.token_hex(16))


class Client:
    """Sends requests to any of `nodes`, which are base URLs. Threads may share a client.

    `token` is an access token, which may keep the line ending of its file, and `ca_file` the
    certificate of a private CA. An attempt may take `timeout` seconds, and none starts more than
    `deadline` seconds after the first. No error contains a token.
    """

    def __init__(self, nodes, token=None, ca_file=None, timeout=3, deadline=10):
        self.nodes = list(nodes)
        # This error does not quote the URL, which may have credentials. Others name the node.
        if not self.nodes or not all(map(_is_base_url, self.nodes)):
            raise ValueError("the nodes must be a list of URLs of the form http[s]://HOST[:PORT]")
        token = (token or "").strip()
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}
        _check_headers(self.headers)
        self.tls = ssl.create_default_context(cafile=ca_file)
        self.timeout = timeout
        self.deadline = deadline
        self.current = 0

    def request(self, method, path, body=None, headers=None):
        """Returns the JSON and the headers of the response, or raises Error.

        It tries each node up to twice, with the same bytes. After an unknown outcome it repeats
        only reads, cart changes with ids, and conditional writes of atomic registers.
        """
        # The node gives up a little earlier, so that it can still say whether it wrote anything.
        path += f"{'&' if '?' in path else '?'}timeout_ms={round(800 * self.timeout)}"
        data = None if body is None else to_json(body).encode()
        headers = {"Content-Type": "application/json", **self.headers, **(headers or {})}
        _check_headers(headers)
        is_idempotent = _is_idempotent(method, path, body, headers)
        deadline = time.monotonic() + self.deadline
        first = self.current
        unknown = False
        for attempt in range(2 * len(self.nodes)):
            index = (first + attempt) % len(self.nodes)
            try:
                return self.send(self.nodes[index], method, path, data, headers)
            except Error as error:
                # The refusal of a retry says nothing about the attempts before it.
                unknown = error.unknown = unknown or error.unknown
                # Another node may accept the request. After a 401, it may have a newer token file.
                if error.status not in (None, 401, 408) and error.status < 500:
                    raise
                self.current = (index + 1) % len(self.nodes)
                is_last = attempt == 2 * len(self.nodes) - 1 or time.monotonic() > deadline
                if is_last or (unknown and not is_idempotent):
                    raise
                time.sleep(0.02 * attempt)

    def send(self, node, method, path, data, headers):
        """Makes one attempt."""
        url = urlsplit(node)
        if url.scheme == "https":
            link = http.client.HTTPSConnection(url.netloc, timeout=self.timeout, context=self.tls)
        else:
            link = http.client.HTTPConnection(url.netloc, timeout=self.timeout)
        connected = False
        try:
            with closing(link):
                link.connect()
                connected = True
                link.request(method, path, data, headers)
                response = link.getresponse()
                body = _parse(response, path)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Error("unreachable", f"{node}: {error}", unknown=connected) from error
        if response.status == 200:
            return body, response.headers
        unknown = response.status >= 500 and response.status != 503
        raise Error(body["code"], body["error"], unknown, response.status, body.get("floor_ms"))


class Cart:
    """One shopper's session with one cart. Use it for one request at a time.

    To continue the session in another process, save `session` and `sent` after every call, even one
    that failed. `session` is the token with which reads show this shopper's own changes. `sent`
    maps the ids of her settings, and of her additions with an unknown outcome, to their lines.
    """

    def __init__(self, client, name, session=None, sent=None):
        self.client = client
        self.name = name
        self.session = session
        self.sent = dict(sent or {})
        self.path = f"/v1/carts/{quote(name, safe='')}"

    def read(self, strict=False):
        """Returns the cart as the API does. A strict read returns only what the owners store."""
        if strict:
            return self.client.request("GET", f"{self.path}?strict=true")[0]
        return self._request("GET", self.path)

    def add(self, sku, quantity=1, attributes=None, add_id=None):
        """Adds an item. Pass an `add_id` if the call may be repeated: it then counts once."""
        addition = _addition(sku, quantity, attributes)
        if add_id:
            self.change(add=[{**addition, "add_id": add_id}])
        else:
            self._change_with_new_id([], addition)

    def set_quantity(self, line, quantity):
        """Sets the quantity of a line that `read` returned; 0 removes it. It is safe to repeat."""
        # False would remove the line.
        if type(quantity) is not int or quantity < 0:
            raise ValueError(f"a quantity is a whole number from 0, not {quantity!r}")
        # Her larger setting, or an addition that arrives late, would change the new quantity.
        own = [add_id for add_id, key in self.sent.items() if key == _line_key(line)]
        remove = sorted({*line["add_ids"], *own})
        if quantity != 0:
            setting = _addition(line["sku"], quantity, line.get("attributes"))
            self._change_with_new_id(remove, {**setting, "setting": True})
        elif remove:
            self.change(remove)

    def change(self, remove=(), add=(), strict=False):
        """Atomically removes these ids and makes these additions, each of which has an `add_id`."""
        path = f"{self.path}/changes" + ("?strict=true" if strict else "")
        try:
            self._request("POST", path, {"remove": list(remove), "add": list(add)})
        except Error as error:
            if error.code == "add_id_invalid":
                # An id from a fast clock would make every later change of its line invalid too.
                self.sent = {}
            elif error.unknown:
                self._remember(add)
            raise
        # An acknowledged plain addition may be removed only from a page that has shown it.
        for add_id in [*remove, *(addition["add_id"] for addition in add)]:
            self.sent.pop(add_id, None)
        self._remember(addition for addition in add if addition.get("setting"))

    def _change_with_new_id(self, remove, addition):
        try:
            self.change(remove, [{**addition, "add_id": new_id()}])
        except Error as error:
            # If an attempt may have succeeded, a second id could add the item twice.
            if error.code != "add_id_too_old" or error.unknown:
                raise
            # This machine's clock is behind.
            self.change(remove, [{**addition, "add_id": new_id(error.floor_ms + 1)}])

    def _remember(self, additions):
        self.sent.update((addition["add_id"], _line_key(addition)) for addition in additions)
        self.sent = dict(list(self.sent.items())[-MAX_SENT:])

    def _request(self, method, path, body=None):
        headers = {"Cartwheel-Session": self.session} if self.session else {}
        body, headers = self.client.request(method, path, body, headers)
        self.session = headers["Cartwheel-Session"]
        return body


def _is_base_url(node):
    try:
        url = urlsplit(node)
        return re.fullmatch(r"(?i)https?://[^\s/?#@]+/?", node) and url.hostname and url.port != 0
    except ValueError:
        return False


def _check_headers(headers):
    """Refuses an invalid header before http.client does, whose error would quote its token."""
    for name, value in headers.items():
        if not (str(value).isascii() and str(value).isprintable()):
            raise ValueError(f"the header {name} must be one line of printable ASCII")


def _is_idempotent(method, path, body, headers):
    if method == "GET":
        return True
    if path.startswith("/v1/carts/"):
        additions = [body] if body and "sku" in body else (body or {}).get("add", [])
        return all(addition.get("add_id") for addition in additions)
    return any(name.lower() in ("if-match", "if-none-match") for name in headers)


def _parse(response, path):
    """Returns the JSON of a node's response. Raises ValueError for any other response.

    A proxy can respond with any status, whether or not it has forwarded the request.
    """
    try:
        body = json.load(response)
    except ValueError:
        body = None
    fields = body.keys() if isinstance(body, dict) else set()
    if response.status != 200:
        is_ours = fields and all(isinstance(body.get(name), str) for name in ("code", "error"))
    elif path.startswith("/v1/carts/"):
        is_ours = "session" in fields and "Cartwheel-Session" in response.headers
    else:
        is_ours = fields & {"values", "version", "written", "keys"}
    if not is_ours:
        raise ValueError(f"the response, with status {response.status}, is not Cartwheel's")
    return body


def _addition(sku, quantity, attributes):
    addition = {"sku": sku, "quantity": quantity}
    return addition if attributes is None else {**addition, "attributes": attributes}


def _line_key(line):
    # A node returns the attribute 1.0 as 1, and both must give the same key.
    item = json.loads(to_json([line["sku"], line.get("attributes")]), parse_int=float)
    return _digest(item)[:4].hex()


def _digest(value):
    return hashlib.sha256(to_json(value, sort_keys=True).encode()).digest()
