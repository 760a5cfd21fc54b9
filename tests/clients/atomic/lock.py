"""python-dynamodb-lock: contending clients hold a lock one at a time, and an abandoned lock is
taken over after its lease. Usage: lock.py TABLE"""

import logging
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import boto3
from python_dynamodb_lock.python_dynamodb_lock import DynamoDBLockClient

CLIENTS = 6
TURNS = 10
RETRY = {"retry_period": timedelta(milliseconds=50), "retry_timeout": timedelta(minutes=5)}

# The library warns about every late heartbeat.
logging.getLogger("python_dynamodb_lock").setLevel(logging.ERROR)
table = sys.argv[1]
dynamodb = boto3.client("dynamodb")
DynamoDBLockClient.create_dynamodb_table(dynamodb, table)
critical_section = threading.Lock()
balance_key = {"lock_key": {"S": "balance"}, "sort_key": {"S": "-"}}


def connect(**options):
    return DynamoDBLockClient(boto3.resource("dynamodb"), table,
                              heartbeat_period=timedelta(milliseconds=200), **options)


def read_balance():
    found = dynamodb.get_item(TableName=table, Key=balance_key, ConsistentRead=True)
    return int(found["Item"]["n"]["N"]) if "Item" in found else 0


def deposit(client):
    for _ in range(TURNS):
        # `with lock` would swallow a failed assertion.
        lock = client.acquire_lock("account", **RETRY)
        assert critical_section.acquire(blocking=False), "two clients hold the lock"
        dynamodb.put_item(TableName=table,
                          Item={**balance_key, "n": {"N": str(read_balance() + 1)}})
        critical_section.release()
        lock.release(best_effort=False)


with ThreadPoolExecutor(CLIENTS) as pool:
    list(pool.map(deposit, [connect() for _ in range(CLIENTS)]))
balance = read_balance()
assert balance == CLIENTS * TURNS, balance

crashed = connect(lease_duration=timedelta(seconds=1))
crashed.acquire_lock("abandoned", **RETRY)
crashed.close(release_locks=False)
connect().acquire_lock("abandoned", **RETRY).release(best_effort=False)
print(f"{CLIENTS} clients held the lock {balance} times, one at a time; a lease was taken over")
