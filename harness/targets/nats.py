"""The adapter for NATS JetStream. It also implements the commands `init` and `leader`.

A cart is a subject. Additions and cancellations are messages, and a read fetches them from the
stream's leader. https://docs.nats.io/reference/reference-protocols/nats-protocol
"""

import base64
import json
import os
import socket
import sys
import time

NO_MESSAGE_FOUND = 10037


class Failed(Exception):
    """The request certainly had no effect."""


class Connection:
    def __init__(self, timeout):
        self.deadline = time.monotonic() + timeout
        self.inbox = f"_INBOX.{os.urandom(8).hex()}"
        self.calls = 0
        options = json.dumps({"verbose": False, "headers": True, "no_responders": True})
        try:
            self.socket = socket.create_connection((os.environ["NODE_HOST"], 4222), timeout)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.file = self.socket.makefile("rb")
            self.read_words()  # INFO
            self.socket.sendall(f"CONNECT {options}\r\nSUB {self.inbox}.* 1\r\n".encode())
        except OSError as error:
            raise Failed(error) from error

    def call(self, subject, body):
        """Publishes a request and returns its reply, or None if it asked for a missing message."""
        # An old and a new leader may both reply, so each request has its own reply subject.
        self.calls += 1
        reply_to = f"{self.inbox}.{self.calls}"
        text = json.dumps(body)
        self.socket.sendall(f"PUB {subject} {reply_to} {len(text)}\r\n{text}\r\n".encode())
        reply = json.loads(self.receive(reply_to))
        if "error" not in reply:
            return reply
        if reply["error"].get("err_code") == NO_MESSAGE_FOUND:
            return None
        raise OSError(reply["error"])

    def receive(self, subject):
        while True:
            words = self.read_words()
            if words[0] not in ("MSG", "HMSG"):
                continue
            data = self.file.read(int(words[-1]) + len("\r\n"))
            if words[1] != subject:
                continue
            if data.startswith(b"NATS/1.0 503"):
                raise Failed("no responders")
            header_length = int(words[-2]) if words[0] == "HMSG" else 0
            return data[header_length:]

    def read_words(self):
        self.socket.settimeout(max(0.001, self.deadline - time.monotonic()))
        line = self.file.readline().decode()
        if not line.endswith("\n"):
            raise OSError("connection closed")
        return line.split()


def messages(connection, subject):
    query = {"seq": 1, "next_by_subj": subject}
    while reply := connection.call("$JS.API.STREAM.MSG.GET.carts", query):
        query["seq"] = reply["message"]["seq"] + 1
        yield json.loads(base64.b64decode(reply["message"]["data"]))


def handle(request):
    # The margin leaves time to answer before the harness gives up.
    connection = Connection(0.9 * request["timeout_ms"] / 1000)
    subject = f"carts.{request['cart']}"
    if request["f"] != "read":
        connection.call(subject, request)
        return {}
    log = list(messages(connection, subject))
    added = [entry["item"] for entry in log if entry["f"] == "add"]
    cancelled = {add_id for entry in log if entry["f"] == "cancel" for add_id in entry["add_ids"]}
    return {"items": [item for item in added if item["add_id"] not in cancelled]}


def serve():
    for line in sys.stdin:
        try:
            answer = {"type": "ok", **handle(json.loads(line))}
        except Failed as error:
            answer = {"type": "fail", "error": str(error)}
        except (OSError, ValueError) as error:
            answer = {"type": "unknown", "error": str(error)}
        print(json.dumps(answer), flush=True)


def create_stream():
    replicas = len(os.environ["NODES"].split())
    stream = {"name": "carts", "subjects": ["carts.*"], "storage": "file", "num_replicas": replicas}
    Connection(5).call("$JS.API.STREAM.CREATE.carts", stream)


if sys.argv[1:] == ["init"]:
    create_stream()
elif sys.argv[1:] == ["leader"]:
    print(Connection(1).call("$JS.API.STREAM.INFO.carts", {})["cluster"].get("leader", ""))
else:
    serve()
