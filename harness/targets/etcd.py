"""The adapter for etcd, which uses its JSON gateway. Reads are linearizable, the default.

Each addition is the key CART/ADD_ID. A register is one key, and a cas is a transaction.
With the argument `rejoin`, this replaces the node's member instead.
"""

import base64
import http.client
import json
import os
import random
import sys


class Failed(Exception):
    """The request certainly had no effect."""


def encode(text):
    return base64.b64encode(text.encode()).decode()


def call(method, body, timeout, host=os.environ["NODE_HOST"]):
    connection = http.client.HTTPConnection(host, 2379, timeout=timeout)
    try:
        connection.connect()
    except OSError as error:
        raise Failed(error) from error
    # With this header, a member without a leader rejects the request before it proposes it.
    headers = {"Grpc-Metadata-hasleader": "true"}
    connection.request("POST", f"/v3/{method}", json.dumps(body), headers)
    response = connection.getresponse()
    text = response.read().decode()
    if response.status == 200:
        return json.loads(text)
    if "etcdserver: no leader" in text:
        raise Failed(text)
    # After any other error, such as "request timed out", the proposal may still commit.
    raise OSError(text)


def handle_register(request, timeout):
    key = encode(request["key"])
    if request["f"] == "get":
        found = call("kv/range", {"key": key}, timeout).get("kvs")
        return {"value": int(base64.b64decode(found[0]["value"])) if found else None}
    if request["f"] == "put":
        call("kv/put", {"key": key, "value": encode(str(request["value"]))}, timeout)
        return {}
    old = {"key": key, "target": "VALUE", "result": "EQUAL", "value": encode(str(request["old"]))}
    put = {"request_put": {"key": key, "value": encode(str(request["new"]))}}
    done = call("kv/txn", {"compare": [old], "success": [put]}, timeout)
    return {} if done.get("succeeded") else {"type": "condition-failed"}


def handle_cart(request, timeout):
    cart = request["cart"]
    if request["f"] == "read":
        # "0" is the character after "/".
        keys = {"key": encode(f"{cart}/"), "range_end": encode(f"{cart}0")}
        found = call("kv/range", keys, timeout)
        values = [base64.b64decode(pair["value"]) for pair in found.get("kvs", [])]
        return {"items": [json.loads(value) for value in values]}
    if request["f"] == "add":
        key = encode(f"{cart}/{request['item']['add_id']}")
        call("kv/put", {"key": key, "value": encode(json.dumps(request["item"]))}, timeout)
    else:
        keys = [encode(f"{cart}/{add_id}") for add_id in request["add_ids"]]
        deletions = [{"request_delete_range": {"key": key}} for key in keys]
        call("kv/txn", {"success": deletions}, timeout)
    return {}


def serve():
    for line in sys.stdin:
        request = json.loads(line)
        handle = handle_cart if "cart" in request else handle_register
        try:
            # The margin leaves time to answer before the harness gives up.
            answer = {"type": "ok", **handle(request, 0.9 * request["timeout_ms"] / 1000)}
        except Failed as error:
            answer = {"type": "fail", "error": str(error)}
        except (OSError, http.client.HTTPException) as error:
            answer = {"type": "unknown", "error": str(error)}
        print(json.dumps(answer), flush=True)


def rejoin():
    own = os.environ["NODE_HOST"]
    hosts = [node.split("=")[1] for node in os.environ["NODES"].split()]
    peer = random.choice([host for host in hosts if host != own])
    urls = [f"http://{own}:2380"]
    for member in call("cluster/member/list", {}, 2, peer)["members"]:
        if member["peerURLs"] == urls:
            call("cluster/member/remove", {"ID": member["ID"]}, 2, peer)
    call("cluster/member/add", {"peerURLs": urls}, 2, peer)


if sys.argv[1:] == ["rejoin"]:
    rejoin()
else:
    serve()
