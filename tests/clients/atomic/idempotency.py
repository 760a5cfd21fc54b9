"""The idempotency utility of Powertools for AWS Lambda: of concurrent calls with one payload, one
runs the function, and later calls return its stored result. Usage: idempotency.py TABLE"""

import sys
import threading
import uuid
import warnings
from concurrent.futures import ThreadPoolExecutor

import boto3
from aws_lambda_powertools.utilities.idempotency import (
    DynamoDBPersistenceLayer,
    idempotent_function,
)
from aws_lambda_powertools.utilities.idempotency.exceptions import (
    IdempotencyAlreadyInProgressError,
)

CALLERS = 6
ORDERS = 20

# Outside Lambda there is no deadline of the invocation, and Powertools warns about that.
warnings.filterwarnings("ignore", "Couldn't determine the remaining time left")
table = sys.argv[1]
dynamodb = boto3.client("dynamodb")
dynamodb.create_table(TableName=table, BillingMode="PAY_PER_REQUEST",
                      KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
                      AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}])
dynamodb.get_waiter("table_exists").wait(TableName=table)
store = DynamoDBPersistenceLayer(table_name=table, boto3_client=dynamodb)
start = threading.Barrier(CALLERS, timeout=60)
receipts = []


@idempotent_function(data_keyword_argument="order", persistence_store=store)
def charge(order):
    receipt = str(uuid.uuid4())
    receipts.append(receipt)
    return receipt


def race(order):
    start.wait()
    try:
        return charge(order=order)
    except IdempotencyAlreadyInProgressError:
        return None


with ThreadPoolExecutor(CALLERS) as pool:
    for number in range(ORDERS):
        order = {"number": number}
        receipts.clear()
        answers = set(pool.map(race, [order] * CALLERS)) - {None}
        repeated = charge(order=order)
        assert receipts == [repeated], f"order {number} returned {repeated}, charged {receipts}"
        assert answers == {repeated}, answers
print(f"{ORDERS} orders were charged once each, with {CALLERS} concurrent callers")
