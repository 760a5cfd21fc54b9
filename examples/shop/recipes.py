"""Checkout, and merging a guest cart. docs/tutorials/build-a-shop.md explains both.

Each takes items out of a cart exactly once. It first claims them in an atomic register, and then
acts on the stored claim, so it is safe to repeat after any failure and to run concurrently.
"""

import json
from urllib.parse import quote

from cartwheel import Cart, Error, derive_id, now_ms

REGISTERS = "/v1/buckets/orders/keys/"
# The number of ids in one removal, chosen to fit in the 64 KiB of a request.
MAX_REMOVED = 1000


class CartChanged(Exception):
    """The cart's owners store other additions than the shopper saw. Nothing was claimed."""


def checkout(cart, shown, last_shown):
    """Orders the additions with the ids `shown`, and returns the order; None if there are none.

    `last_shown` is the number of the last order that the shopper saw, or 0. If there is a later
    one, it finishes and returns that one instead.
    """
    order = last_claim(cart)
    if order:
        clear(cart, order)
    if number(order) == last_shown and (order := claim(cart, shown, order)):
        clear(cart, order)
    return order


def merge(guest, account):
    """Moves the contents of a guest cart, which gets no further changes, to the account's cart."""
    login = last_claim(guest)
    while True:
        shown = add_ids(guest.read())
        if not (login and add_ids(login) & shown):
            login = claim(guest, shown, login, account=account.name)
        if not login:
            return
        # If a login under another name has claimed the items, they belong to that account.
        is_ours = login["account"] == account.name
        target = account if is_ours else Cart(account.client, login["account"])
        for line in login["items"]:
            for addition in counted(line):
                copy(target, line, addition, login["unix_ms"])
        clear(guest, login)


def last_claim(cart):
    """Returns the cart's latest claim, or None. The earlier ones are finished."""
    last = None
    while found := get(cart.client, f"{cart.name}/{number(last) + 1}"):
        last = found
    return last


def claim(cart, shown, last, **fields):
    """Returns the claim after `last`. If there is none, it claims the ids `shown`, if any."""
    new = {"number": number(last) + 1, "unix_ms": now_ms(), **fields}
    key = f"{cart.name}/{new['number']}"
    # The cart is read first: if a rival has already cleared it, that rival's claim is found.
    stored = cart.read(strict=True)
    if found := get(cart.client, key):
        return found
    if add_ids(stored) != set(shown):
        raise CartChanged
    return put_once(cart.client, key, {**new, "items": stored["items"]}) if shown else None


def number(claimed):
    return claimed["number"] if claimed else 0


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
