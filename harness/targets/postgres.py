"""The adapter for PostgreSQL, which uses its simple query protocol. Each addition is one row.

The connection is reused, because the server forks a process for each.
https://www.postgresql.org/docs/current/protocol-flow.html
"""

import json
import os
import select
import socket
import struct
import sys
import time

PROTOCOL_VERSION = struct.pack("!HH", 3, 0)


class Connection:
    def __init__(self, deadline):
        address = (os.environ["NODE_HOST"], 5432)
        self.socket = socket.create_connection(address, time_left(deadline))
        self.file = self.socket.makefile("rb")
        self.call(b"", PROTOCOL_VERSION + b"user\0postgres\0\0", deadline)

    def is_closed(self):
        """An idle connection becomes readable when the server closes it."""
        return bool(select.select([self.socket], [], [], 0)[0])

    def call(self, tag, body, deadline):
        """Sends a message. Returns the rows of the answer, which must have one column."""
        self.socket.sendall(tag + struct.pack("!I", len(body) + 4) + body)
        rows = []
        while True:
            tag, length = struct.unpack("!cI", self.read(5, deadline))
            body = self.read(length - 4, deadline)
            if tag == b"E":  # ErrorResponse
                raise OSError(body.decode().replace("\0", " "))
            if tag == b"D":  # DataRow: the number of columns, the value's length, the value
                rows.append(body[6:])
            if tag == b"Z":  # ReadyForQuery
                return rows

    def read(self, length, deadline):
        self.socket.settimeout(time_left(deadline))
        data = self.file.read(length)
        if len(data) < length:
            raise OSError("connection closed")
        return data


def time_left(deadline):
    return max(0.001, deadline - time.monotonic())


def quote(text):
    return "'" + text.replace("'", "''") + "'"


def statement(request):
    cart = quote(request["cart"])
    if request["f"] == "read":
        return f"select item from items where cart = {cart}"
    if request["f"] == "add":
        add_id = quote(request["item"]["add_id"])
        return f"insert into items values ({cart}, {add_id}, {quote(json.dumps(request['item']))})"
    add_ids = ", ".join(quote(add_id) for add_id in request["add_ids"])
    return f"delete from items where cart = {cart} and id = any(array[{add_ids}]::text[])"


connection = None
for line in sys.stdin:
    request = json.loads(line)
    # The margin leaves time to answer before the harness gives up.
    deadline = time.monotonic() + 0.9 * request["timeout_ms"] / 1000
    is_sent = False
    try:
        if connection is None or connection.is_closed():
            connection = Connection(deadline)
        is_sent = True
        rows = connection.call(b"Q", statement(request).encode() + b"\0", deadline)
        answer = {"type": "ok"}
        if request["f"] == "read":
            answer["items"] = [json.loads(row) for row in rows]
    except OSError as error:
        connection = None
        answer = {"type": "unknown" if is_sent else "fail", "error": str(error)}
    print(json.dumps(answer), flush=True)
