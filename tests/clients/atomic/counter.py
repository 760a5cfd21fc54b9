"""The counter drill: 16 clients draw 10,000 distinct numbers from one counter. A client retries a
failed request at the next node with the same invocation id, like an SDK behind a load balancer."""

import argparse
import http.client
import json
import os
import signal
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

CLIENTS = 16
NUMBERS = 10_000
RETRY_SECONDS = 60
KEY = {"id": {"S": "invoices"}}

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("table", help="the table to create")
parser.add_argument("ports", type=int, nargs="+", help="the HTTP ports of the nodes")
parser.add_argument("--kill", type=int, metavar="PID", help="a node to kill after 3,333 numbers")
args = parser.parse_args()
drawn = set()
drawn_lock = threading.Lock()


class Client:
    def __init__(self, node):
        self.retries = 0
        self.connect(node)

    def connect(self, node):
        self.node = node % len(args.ports)
        self.connection = http.client.HTTPConnection("127.0.0.1", args.ports[self.node], timeout=30)

    def call(self, operation, **fields):
        body = json.dumps({"TableName": args.table, **fields}).encode()
        headers = {"x-amz-target": f"DynamoDB_20120810.{operation}",
                   "amz-sdk-invocation-id": str(uuid.uuid4())}
        deadline = time.monotonic() + RETRY_SECONDS
        while True:
            try:
                self.connection.request("POST", "/", body, headers)
                response = self.connection.getresponse()
                answer = response.read()
                if response.status == 200:
                    return json.loads(answer)
                assert response.status >= 500, answer
            except (OSError, http.client.HTTPException) as error:
                answer = error
            assert time.monotonic() < deadline, f"no success in {RETRY_SECONDS} s: {answer}"
            self.retries += 1
            self.connection.close()
            self.connect(self.node + 1)


def draw(client):
    previous = 0
    for _ in range(NUMBERS // CLIENTS):
        answer = client.call("UpdateItem", Key=KEY, UpdateExpression="ADD n :one",
                             ExpressionAttributeValues={":one": {"N": "1"}},
                             ReturnValues="UPDATED_NEW")
        number = int(answer["Attributes"]["n"]["N"])
        with drawn_lock:
            assert number not in drawn, f"{number} was drawn twice"
            drawn.add(number)
            if args.kill and len(drawn) == NUMBERS // 3:
                os.kill(args.kill, signal.SIGKILL)
        assert number > previous, f"a client drew {number} after {previous}"
        previous = number


Client(0).call("CreateTable", BillingMode="PAY_PER_REQUEST",
               KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
               AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}])
clients = [Client(node) for node in range(CLIENTS)]
began = time.monotonic()
with ThreadPoolExecutor(CLIENTS) as pool:
    draws = [pool.submit(draw, client) for client in clients]
seconds = time.monotonic() - began
failures = [repr(draw.exception()) for draw in draws if draw.exception()]
assert not failures, "\n" + "\n".join(failures)

retries = sum(client.retries for client in clients)
assert retries > 0 or not args.kill, "no client noticed that a node was killed"
final = int(Client(0).call("GetItem", Key=KEY, ConsistentRead=True)["Item"]["n"]["N"])
# A retry counts again if the item no longer remembers its id. That skips a number.
assert max(drawn) <= final <= NUMBERS + retries, f"the counter is {final} after {retries} retries"
print(f"{CLIENTS} clients drew {len(drawn)} distinct numbers in {seconds:.1f} s, "
      f"with {retries} retries and {final - NUMBERS} numbers skipped")
