"""The adapter for Cartwheel's HTTP API: docs/reference/http.md.

It sends no session token, and never retries. With --strict, every request uses a strict quorum.
"""

import http.client
import json
import os
import sys

QUERY = "?strict=true" if "--strict" in sys.argv else ""


class Failed(Exception):
    """The request certainly had no effect."""


def call(method, path, body, timeout):
    connection = http.client.HTTPConnection(os.environ["NODE_HOST"], 7480, timeout=timeout)
    try:
        connection.connect()
    except OSError as error:
        raise Failed(error) from error
    connection.request(method, path, body and json.dumps(body), {"content-type": "application/json"})
    response = connection.getresponse()
    text = response.read().decode()
    if response.status < 300:
        return json.loads(text)
    if response.status < 500 or response.status == 503:
        raise Failed(text)
    raise OSError(text)


def items_of(cart):
    return [
        {"add_id": addition["add_id"], "sku": line["sku"], "quantity": addition["quantity"]}
        for line in cart["items"]
        for addition in line["additions"]
    ]


def handle(request, timeout):
    path = f"/v1/carts/{request['cart']}"
    if request["f"] == "read":
        query = "?strict=true&r=3" if request["final"] else QUERY
        return {"items": items_of(call("GET", path + query, None, timeout))}
    if request["f"] == "add":
        call("POST", f"{path}/items{QUERY}", request["item"], timeout)
    else:
        call("POST", f"{path}/changes{QUERY}", {"remove": request["add_ids"]}, timeout)
    return {}


for line in sys.stdin:
    request = json.loads(line)
    try:
        # The margin leaves time to answer before the harness gives up.
        answer = {"type": "ok", **handle(request, 0.9 * request["timeout_ms"] / 1000)}
    except Failed as error:
        answer = {"type": "fail", "error": str(error)}
    except (OSError, http.client.HTTPException) as error:
        answer = {"type": "unknown", "error": str(error)}
    print(json.dumps(answer), flush=True)
