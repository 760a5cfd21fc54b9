"""The adapter for Redis Sentinel. For every request, it asks its node's Sentinel for the master and
confirms the role: https://redis.io/docs/latest/develop/reference/sentinel-clients/

A cart is a hash with one field per addition.
"""

import json
import os
import socket
import sys
import time

# Redis returns these errors instead of executing a command.
REJECTIONS = ("READONLY", "NOREPLICAS", "LOADING", "MASTERDOWN")
# The number of replicas that must confirm a write.
WAIT = int(os.environ.get("WAIT", "0"))


class Failed(Exception):
    """The request certainly had no effect."""


class Connection:
    """A minimal RESP client, whose calls share one deadline."""

    def __init__(self, host, port, deadline):
        self.host = host
        self.deadline = deadline
        self.socket = socket.create_connection((host, int(port)), self.time_left())
        self.replies = self.socket.makefile("rb")

    def time_left(self):
        return max(self.deadline - time.monotonic(), 0.001)

    def call(self, *words):
        strings = "".join(f"${len(word.encode())}\r\n{word}\r\n" for word in words)
        self.socket.settimeout(self.time_left())
        self.socket.sendall(f"*{len(words)}\r\n{strings}".encode())
        return self.reply()

    def line(self):
        line = self.replies.readline().decode()
        if not line.endswith("\r\n"):
            raise OSError("connection closed")
        return line[:-2]

    def reply(self):
        line = self.line()
        text = line[1:]
        if line[0] == "-":
            raise Failed(text) if text.startswith(REJECTIONS) else OSError(text)
        if line[0] == "*":
            return [self.reply() for _ in range(int(text))]
        # Our values are JSON, which contains no line breaks.
        return self.line() if line[0] == "$" else text


def connect_to_master(deadline):
    try:
        sentinel = Connection(os.environ["NODE_HOST"], 26379, deadline)
        host, port = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "carts")
        master = Connection(host, port, deadline)
        if master.call("ROLE")[0] != "master":
            raise Failed(f"{host} is not a master")
        return master
    except OSError as error:
        raise Failed(error) from error


def wait_for_replicas(master):
    """The master has executed the write, so any error leaves its outcome unknown."""
    try:
        # Without a timeout of its own, WAIT blocks until the connection's deadline.
        confirmed = int(master.call("WAIT", str(WAIT), "0"))
    except Failed as error:
        raise OSError(error) from error
    if confirmed < WAIT:
        raise OSError(f"only {confirmed} replicas confirmed the write")


def handle(request, master):
    cart = request["cart"]
    if request["f"] == "read":
        return {"items": [json.loads(value) for value in master.call("HVALS", cart)]}
    if request["f"] == "add":
        master.call("HSET", cart, request["item"]["add_id"], json.dumps(request["item"]))
    else:
        master.call("HDEL", cart, *request["add_ids"])
    if WAIT:
        wait_for_replicas(master)
    return {}


for line in sys.stdin:
    request = json.loads(line)
    master = None
    try:
        # The margin leaves time to answer before the harness gives up.
        master = connect_to_master(time.monotonic() + 0.9 * request["timeout_ms"] / 1000)
        answer = {"type": "ok", **handle(request, master)}
    except Failed as error:
        answer = {"type": "fail", "error": str(error)}
    except OSError as error:
        answer = {"type": "unknown", "error": str(error)}
    if master:
        answer["served_by"] = master.host
    print(json.dumps(answer), flush=True)
