"""Checkout, and merging a guest cart. docs/tutorials/build-a-shop.md explains both.

Each takes items out of a cart exactly once. It first claims them in an atomic register, and then
acts on the stored claim, so it is safe to repeat after any failure and to run concurrently.

Atomic registers need consensus, for which a page must not wait. A page instead reads the account's
*notes*, which name its guest carts, its latest order, and the additions of unconfirmed checkouts.
"""

import json
from urllib.parse import quote

from cartwheel import Cart, Error, derive_id, now_ms, to_json

REGISTERS = "/v1/buckets/orders/keys/"
# The number of ids in one removal. A change may have at most 2,048.
MAX_REMOVED = 1000
# A note is a SKU, and has its limit.
MAX_NOTE_BYTES = 8192
MAX_NOTE_IDS = 200
# For how long a merged guest cart is checked for additions that hinted handoff delivers late.
RECHECK_MS = 7 * 86_400_000


class CartChanged(Exception):
    """The cart is not what the shopper saw. Nothing was claimed."""


class PriceChanged(CartChanged):
    """A product is not for sale at the price that the shopper saw."""


def checkout(cart, shown, last_shown, prices=None):
    """Orders the additions with the ids `shown`, and returns the order; None if there are none.

    `last_shown` is the number of the last order that the shopper saw, or 0. If there is a later
    one, it finishes and returns that one instead. `prices` maps SKUs to cents. If it is given, a
    new order may have only those SKUs, and records their prices and its total.
    """
    last = finish_last_order(cart, last_shown)
    if number(last) > last_shown:
        return last

    def prepare(order):
        if prices is not None:
            order = with_prices(order, prices)
        # Whatever fails from here on, pages know that these additions may have been ordered.
        for ids in batches(shown, MAX_NOTE_IDS):
            write_note(cart, {"kind": "checkout", "number": order["number"], "ids": ids})
        return order

    order = claim(cart, number(last) + 1, shown, prepare)
    if order:
        finish(cart, order)
    return order


def with_prices(order, prices):
    if any(line["sku"] not in prices for line in order["items"]):
        raise PriceChanged("the cart has a product without an agreed price")
    items = [{**line, "unit_cents": prices[line["sku"]]} for line in order["items"]]
    total = sum(line["quantity"] * line["unit_cents"] for line in items)
    return {**order, "items": items, "total_cents": total}


def finish_last_order(cart, hint=None):
    """Finishes and returns the cart's latest order, or None. The earlier ones are finished.

    The search starts at the order with the number `hint`, by default that of the notes.
    """
    notes = read_notes(cart)
    if hint is None:
        hint = number(noted_order(notes))
    last = get(cart.client, claim_key(cart, hint)) if hint else None
    last = max(orders_after(cart, number(last)), key=number, default=last)
    if last:
        finish(cart, last)
    # Each of these checkouts is finished, or has placed no order.
    for note in of_kind(notes, "checkout"):
        notes_cart(cart).change(remove=note["add_ids"])
    return last


def orders_after(cart, position):
    """Yields the cart's orders whose numbers are above `position`."""
    while order := get(cart.client, claim_key(cart, position + 1)):
        yield order
        position += 1


def finish(cart, order):
    """Removes an order's items from the cart, and notes the order unless a later one is noted."""
    clear(cart, order)
    notes = read_notes(cart)
    if number(noted_order(notes)) < order["number"]:
        fields = "sku", "attributes", "quantity", "unit_cents"
        items = [{field: line.get(field) for field in fields} for line in order["items"]]
        note = {"kind": "order", "number": order["number"], "items": items}
        note["total_cents"] = order.get("total_cents")
        if len(to_json(note).encode()) > MAX_NOTE_BYTES:
            note["items"] = []
        checkouts = [each for each in of_kind(notes, "checkout") if number(each) <= number(order)]
        write_note(cart, note, replaced=of_kind(notes, "order") + checkouts)


def noted_order(notes):
    """Returns a summary of the latest order in the notes, or None. It can be out of date."""
    return max(of_kind(notes, "order"), key=number, default=None)


def unconfirmed_ids(notes):
    """Returns the ids of the additions that an unfinished checkout may have ordered."""
    return {add_id for note in of_kind(notes, "checkout") for add_id in note["ids"]}


def bind(guest, account):
    """Notes that a guest cart, which gets no further changes, is to be merged into an account."""
    write_note(account, {"kind": "pending", "guest": guest.name, "session": guest.session})


def pending_guests(account, notes):
    """Returns the guest carts that are bound to an account and not yet merged."""
    sessions = {note["guest"]: note["session"] for note in of_kind(notes, "pending")}
    return [Cart(account.client, name, session) for name, session in sessions.items()]


def merge_guests(account):
    """Merges every guest cart that is bound to an account, and then raises the first failure."""
    notes = read_notes(account)
    failures = []
    for note in of_kind(notes, "pending") + of_kind(notes, "merged"):
        try:
            merge(Cart(account.client, note["guest"], note["session"]), account)
            if note["kind"] == "pending":
                merged = {"kind": "merged", "guest": note["guest"], "session": note["session"]}
                write_note(account, {**merged, "unix_ms": now_ms()}, replaced=[note])
            elif now_ms() - note["unix_ms"] > RECHECK_MS:
                notes_cart(account).change(remove=note["add_ids"])
        except (Error, CartChanged) as error:
            failures.append(error)
    if failures:
        raise failures[0]
    if notes["degraded"]:
        raise Error("unavailable", f"too few owners have returned the notes of {account.name}")


def merge(guest, account):
    """Moves the contents of a guest cart, which gets no further changes, to the account's cart."""

    def prepare(new):
        return {**new, "account": account.name}

    login = None
    while (contents := guest.read())["items"] or contents["degraded"]:
        login = claim(guest, number(login) + 1, add_ids(contents), prepare)
        if not login:
            return
        # If a login under another name has claimed the items, they belong to that account.
        is_ours = login["account"] == account.name
        target = account if is_ours else Cart(account.client, login["account"])
        for line in login["items"]:
            for addition in counted(line):
                copy(guest, target, line, addition, login["unix_ms"])
        clear(guest, login)


def without_copies(contents, guest_ids):
    """Returns a read of an account's cart without its copies of these additions of guest carts."""
    # The first 14 characters of an id are its timestamp.
    suffixes = {derive_id(0, add_id)[14:] for add_id in guest_ids}
    return select(contents, {each for each in add_ids(contents) if each[14:] not in suffixes})


def select(contents, ids):
    """Returns a read with only the additions that have these ids."""
    items = []
    for line in contents["items"]:
        own = [each for each in line["additions"] if each["add_id"] in ids]
        if own:
            rest = {**line, "additions": own, "add_ids": [each["add_id"] for each in own]}
            items.append({**rest, "quantity": sum(each["quantity"] for each in counted(rest))})
    return {**contents, "items": items}


def claim(cart, position, shown, prepare):
    """Returns the claim with the number `position`. If there is none, it claims the ids `shown`.

    A new claim is stored as `prepare` returns it. The result is None if there is neither a claim
    nor anything to claim.
    """
    key = claim_key(cart, position)
    # The cart is read first: if a rival has already cleared it, that rival's claim is found.
    stored = cart.read(strict=True)
    if found := get(cart.client, key):
        return found
    if add_ids(stored) != set(shown):
        raise CartChanged(f"the owners of {cart.name} store other additions than were shown")
    new = {"number": position, "unix_ms": now_ms(), "items": stored["items"]}
    return put_once(cart.client, key, prepare(new)) if shown else None


def claim_key(cart, position):
    # A key has no slash, because a proxy may decode %2F.
    return f"{cart.name}.{position}"


def number(claimed):
    return claimed["number"] if claimed else 0


def clear(cart, claimed):
    """Removes the claimed additions. Whatever was added meanwhile stays."""
    for ids in batches(add_ids(claimed), MAX_REMOVED):
        cart.change(remove=ids, strict=True)


def batches(ids, size):
    ids = sorted(ids)
    return [ids[start : start + size] for start in range(0, len(ids), size)]


def counted(line):
    """Returns the additions that make up a line's quantity: the plain ones, and one setting."""
    plain = [addition for addition in line["additions"] if not addition["setting"]]
    settings = [addition for addition in line["additions"] if addition["setting"]]
    return plain + sorted(settings, key=lambda setting: setting["quantity"])[-1:]


def copy(guest, account, line, addition, login_ms):
    """Copies one of the guest's additions, as a plain addition with a derived id."""
    add_id = derive_id(login_ms, addition["add_id"])
    item = {field: line[field] for field in ("sku", "attributes") if field in line}
    item.update(add_id=add_id, quantity=addition["quantity"])
    try:
        account.change(add=[item], strict=True)
    except Error as error:
        if error.code == "invalid_request" and not isinstance(item.get("attributes", ""), str):
            # Only clients validate attributes. Invalid stored ones are kept as a string.
            line = {**line, "attributes": json.dumps(line["attributes"])}
            return copy(guest, account, line, addition, login_ms)
        # If a recent time is too old, this machine's clock is wrong, and another would not help.
        if error.code != "add_id_too_old" or now_ms() - login_ms < 60_000:
            raise
        # The claim is old. If its merge was interrupted before this copy, agree on a new time.
        is_unfinished = addition["add_id"] in add_ids(guest.read(strict=True))
        if is_unfinished and add_id not in add_ids(account.read(strict=True)):
            copy(guest, account, line, addition, put_once(account.client, add_id, now_ms()))


def add_ids(contents):
    """Returns the ids of all additions in a read or a claim."""
    return {add_id for line in contents["items"] for add_id in line["add_ids"]}


def notes_cart(account):
    """Returns the cart whose SKUs are an account's notes: a cart is an always writable set."""
    return Cart(account.client, f"notes-{account.name}")


def read_notes(account):
    """Returns a sloppy read of an account's notes."""
    return notes_cart(account).read()


def of_kind(notes, kind):
    """Returns the notes of one kind in a read, each with its `add_ids`."""
    parsed = [{**json.loads(line["sku"]), "add_ids": line["add_ids"]} for line in notes["items"]]
    return [note for note in parsed if note["kind"] == kind]


def write_note(account, note, replaced=()):
    """Atomically adds a note and removes the notes `replaced`."""
    ids = [add_id for old in replaced for add_id in old["add_ids"]]
    notes_cart(account).set_quantity({"sku": to_json(note), "add_ids": ids}, 1)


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
