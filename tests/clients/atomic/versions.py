"""PynamoDB's optimistic locking with `VersionAttribute`: a stale copy cannot be written, and
concurrent read-modify-write cycles lose no update. Usage: versions.py TABLE"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

from pynamodb.attributes import NumberAttribute, UnicodeAttribute, VersionAttribute
from pynamodb.exceptions import PynamoDBException
from pynamodb.models import Model

WRITERS = 6
DEPOSITS = 10


class Account(Model):
    class Meta:
        table_name = sys.argv[1]
        host = os.environ["AWS_ENDPOINT_URL"]

    name = UnicodeAttribute(hash_key=True)
    balance = NumberAttribute(default=0)
    version = VersionAttribute()


def conflicts(write):
    """Runs a write, and returns whether its version check failed."""
    try:
        write()
    except PynamoDBException as error:
        if error.cause_response_code != "ConditionalCheckFailedException":
            raise
        return True
    return False


def deposit(_):
    """Adds 1 to the balance, and returns the number of conflicts on the way."""
    retries = 0
    while True:
        account = Account.get("ann", consistent_read=True)
        account.balance += 1
        if not conflicts(account.save):
            return retries
        retries += 1


Account.create_table(billing_mode="PAY_PER_REQUEST", wait=True)
stale = Account("ann")
stale.save()
with ThreadPoolExecutor(WRITERS) as pool:
    retries = sum(pool.map(deposit, range(WRITERS * DEPOSITS)))

assert conflicts(Account("ann").save), "a new object replaced the item"
assert conflicts(stale.save), "a stale copy was saved"
assert conflicts(lambda: stale.update([Account.balance.set(0)])), "a stale copy was updated"
assert conflicts(stale.delete), "a stale copy was deleted"
account = Account.get("ann", consistent_read=True)
assert account.balance == WRITERS * DEPOSITS, account.balance
account.update([Account.balance.set(0)])
assert account.version == WRITERS * DEPOSITS + 2, account.version
account.delete()
print(f"{WRITERS * DEPOSITS} concurrent deposits all count, after {retries} version conflicts")
