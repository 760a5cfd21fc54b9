"""Uses a cart, a register and an atomic register through the client that openapi-python-client
generates from the OpenAPI description. The argument is the URL of a node of `cartwheel dev`."""

import io
import sys

from cartwheel_client import Client
from cartwheel_client.api.carts import add_item, change_cart, remove_item, show_cart
from cartwheel_client.api.registers import delete_key, get_key, list_keys, put_key
from cartwheel_client.models import Change, ErrorCode, NewAddition, NewItem
from cartwheel_client.types import File

client = Client(base_url=sys.argv[1], raise_on_unexpected_status=True)
size = {"size": "M"}

added = add_item.sync_detailed("ann", client=client, body=NewItem("shirt", 2, size))
setting = NewAddition("shirt", 3, size, setting=True)
changed = change_cart.sync_detailed(
    "ann",
    client=client,
    body=Change(remove=[added.parsed.add_id], add=[setting]),
    cartwheel_session=added.headers["Cartwheel-Session"],
)
cart = show_cart.sync("ann", client=client, cartwheel_session=changed.headers["Cartwheel-Session"])
[line] = cart.items
assert (line.sku, line.attributes, line.quantity, cart.session) == ("shirt", size, 3, "complete")
add_ids = ",".join(map(str, line.add_ids))
remove_item.sync("ann", "shirt", client=client, add_ids=add_ids, strict=True)
assert show_cart.sync("ann", client=client, strict=True).items == []


def put(bucket, key, value, **parameters):
    return put_key.sync(bucket, key, client=client, body=File(io.BytesIO(value)), **parameters)


assert put("default", "colour", b"red", strict=True).written.nodes >= 2
context = get_key.sync("default", "colour", client=client, strict=True).context
put("default", "colour", b"\xff", context=context, strict=True)
[value] = get_key.sync("default", "colour", client=client, strict=True).values
assert value.base64 == "/w=="
assert delete_key.sync("default", "colour", client=client).code == ErrorCode.CONTEXT_REQUIRED
context = get_key.sync("default", "colour", client=client, strict=True).context
delete_key.sync("default", "colour", client=client, context=context, strict=True)
assert get_key.sync("default", "colour", client=client, strict=True).values == []

assert put("orders", "ann", b"first", if_none_match="*").version == 1
assert put("orders", "ann", b"second", if_none_match="*").code == ErrorCode.PRECONDITION_FAILED
keys, page = [], list_keys.sync("orders", client=client)
while page.next_ is not None:
    keys += page.keys
    page = list_keys.sync("orders", client=client, cursor=page.next_)
assert keys + page.keys == ["ann"]
print("The generated client works.")
