"""Checkout, and merging a guest cart. docs/tutorials/build-a-shop.md explains both.

Each takes items out of a cart exactly once. It first claims them in an atomic register, and then
acts on the stored claim, so it is safe to repeat after any failure and to run concurrently.
"""

import json
from itertools import count
from urllib.parse import quote

from cartwheel import Error, derive_id, now_ms

REGISTERS = "/v1/buckets/orders/keys/"
# The number of ids in one removal, chosen to fit in the 64 KiB of a request.
MAX_REMOVED = 1000


class CartChanged(Exception):
    """The cart's owners store other additions than the shopper saw. Nothing was claimed."""


def checkout(cart, shown):
    """Orders the additions with the ids `shown`, and returns the order; None if there are none.

    If an earlier order has any of them, it finishes and returns that one instead.
    """
    order = claim(cart, shown)
    if order:
        clear(cart, order)
    return order


def merge(guest, account):
    """Moves the contents of a guest cart, which gets no further changes, to the account's cart."""
    while login := claim(guest, add_ids(guest.read())):
        for line in login["items"]:
            for addition in counted(line):
                copy(account, line, addition, login["unix_ms"])
        clear(guest, login)


def claim(cart, shown):
    """Returns the cart's first claim that has one of the ids `shown`, and makes it if necessary."""
    # The cart is read first: if a rival has already cleared it, the loop finds that rival's claim.
    stored = cart.read(strict=True)
    for number in count(1):
        key = f"{cart.name}/{number}"
        found = get(cart.client, key)
        if not found:
            if add_ids(stored) != set(shown):
                raise CartChanged
            if not shown:
                return None
            new = {"number": number, "unix_ms": now_ms(), "items": stored["items"]}
            found = put_once(cart.client, key, new)
        if add_ids(found) & set(shown):
            return found


def clear(cart, claimed):
    """Removes the claimed additions. Whatever was added meanwhile stays."""
    ids = sorted(add_ids(claimed))
    for start in range(0, len(ids), MAX_REMOVED):
        cart.change(remove=ids[start : start + MAX_REMOVED], strict=True)


def counted(line):
    """Returns the additions that make up a line's quantity: the plain ones, and one setting."""
    plain = [addition for addition in line["additions"] if not addition["setting"]]
    settings = [addition for addition in line["additions"] if addition["setting"]]
    return plain + sorted(settings, key=lambda setting: setting["quantity"])[-1:]


def copy(account, line, addition, login_ms):
    """Copies one of the guest's additions, as a plain addition with a derived id."""
    add_id = derive_id(login_ms, addition["add_id"])
    item = {field: line[field] for field in ("sku", "attributes") if field in line}
    item.update(add_id=add_id, quantity=addition["quantity"])
    try:
        account.change(add=[item], strict=True)
    except Error as error:
        # If a recent time is too old, this machine's clock is wrong, and another would not help.
        if error.code != "add_id_too_old" or now_ms() - login_ms < 60_000:
            raise
        # The merge was interrupted long ago. If it had not made this copy, agree on a new time.
        if add_id not in add_ids(account.read(strict=True)):
            copy(account, line, addition, put_once(account.client, add_id, now_ms()))


def add_ids(contents):
    """Returns the ids of all additions in a read or a claim."""
    return {add_id for line in contents["items"] for add_id in line["add_ids"]}


def get(client, key):
    """Returns the value of an atomic register, or None."""
    values = client.request("GET", REGISTERS + quote(key, safe=""))[0]["values"]
    return json.loads(values[0]["text"]) if values else None


def put_once(client, key, value):
    """Writes an atomic register unless it has a value. Returns the value that it then has."""
    try:
        client.request("PUT", REGISTERS + quote(key, safe=""), value, {"If-None-Match": "*"})
    except Error as error:
        if error.code != "precondition_failed":
            raise
        # A rival was first, or an attempt of our own whose response was lost.
        return get(client, key)
    return value
