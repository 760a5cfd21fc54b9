"""The adapter for Garage's K2V API:
https://git.deuxfleurs.fr/Deuxfleurs/garage/src/branch/main/doc/drafts/k2v-spec.md

A cart is a partition with one sort key per addition. No write has a causality token, so Garage
keeps all values of a key as siblings. A removal adds the sibling REMOVED, which hides the item.
"""

import base64
import hashlib
import hmac
import http.client
import json
import os
import sys
import time

KEY_ID = "GK" + "0" * 24
SECRET = "0" * 64
REMOVED = base64.b64encode(b"removed").decode()


class Failed(Exception):
    """The request certainly had no effect."""


def sha256(text):
    return hashlib.sha256(text.encode()).hexdigest()


def signed_headers(host, method, body):
    """Returns the headers of AWS Signature Version 4 for a request to the bucket."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{now[:8]}/garage/k2v/aws4_request"
    headers = {"host": host, "x-amz-content-sha256": sha256(body), "x-amz-date": now}
    names = ";".join(headers)
    lines = [f"{name}:{value}" for name, value in headers.items()]
    canonical = "\n".join([method, "/carts", "", *lines, "", names, sha256(body)])
    signature = f"AWS4{SECRET}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{sha256(canonical)}"]:
        signature = hmac.digest(signature, part.encode(), "sha256")
    fields = f"Credential={KEY_ID}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
    return {**headers, "authorization": f"AWS4-HMAC-SHA256 {fields}"}


def call(host, method, batch, timeout):
    connection = http.client.HTTPConnection(host, 3904, timeout=timeout)
    try:
        connection.connect()
    except OSError as error:
        raise Failed(error) from error
    body = json.dumps(batch)
    connection.request(method, "/carts", body, signed_headers(host, method, body))
    response = connection.getresponse()
    text = response.read().decode()
    if response.status >= 300:
        # A write that missed its quorum may be on one replica, and spread from there.
        raise OSError(text)
    return text


def read(hosts, cart, timeout):
    siblings = {}
    for host in hosts:
        [found] = json.loads(call(host, "SEARCH", [{"partitionKey": cart}], timeout / len(hosts)))
        for key in found["items"]:
            siblings.setdefault(key["sk"], []).extend(key["v"])
    return [json.loads(base64.b64decode(v[0])) for v in siblings.values() if REMOVED not in v]


def handle(request, timeout):
    cart = request["cart"]
    if request["f"] == "read":
        # A write that missed its quorum spreads only with anti-entropy, every 10 minutes. A final
        # read merges the answers of all nodes instead of waiting for that.
        return {"items": read(ALL_HOSTS if request["final"] else [HOST], cart, timeout)}
    if request["f"] == "add":
        item = request["item"]
        values = {item["add_id"]: base64.b64encode(json.dumps(item).encode()).decode()}
    else:
        values = dict.fromkeys(request["add_ids"], REMOVED)
    call(HOST, "POST", [{"pk": cart, "sk": key, "v": v} for key, v in values.items()], timeout)
    return {}


if __name__ == "__main__":
    HOST = os.environ["NODE_HOST"]
    ALL_HOSTS = [node.split("=")[1] for node in os.environ["NODES"].split()]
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
