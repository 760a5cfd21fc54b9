"""What boto3 sees of five nodes, one of which is killed meanwhile. Arguments: the first HTTP port, and the command
that kills the third node."""

import os
import runpy
import subprocess
import sys
import threading
from decimal import Decimal

import boto3
from boto3.dynamodb.conditions import Attr

port, kill = int(sys.argv[1]), sys.argv[2]


def connect(node):
    return boto3.resource("dynamodb", endpoint_url=f"http://127.0.0.1:{port + node}", region_name="here",
                          aws_access_key_id="any", aws_secret_access_key="any")


db, other = connect(0), connect(1)
table = db.create_table(
    TableName="Products", BillingMode="PAY_PER_REQUEST",
    KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
    AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
)
table.wait_until_exists()
item = {"id": "milk", "price": Decimal("1.20"), "tags": {"white"}, "stock": 5, "size": {"l": 1}, "raw": b"x", "old": None}
table.put_item(Item=item)
assert other.Table("Products").get_item(Key={"id": "milk"}, ConsistentRead=True)["Item"] == item

subprocess.run(kill, shell=True, check=True)
updated = table.update_item(
    Key={"id": "milk"}, UpdateExpression="SET size.l = :two REMOVE #old ADD stock :sold, tags :cold",
    ExpressionAttributeNames={"#old": "old"}, ReturnValues="ALL_NEW",
    ExpressionAttributeValues={":two": 2, ":sold": -2, ":cold": {"cold"}},
)["Attributes"]
assert (updated["size"], updated["stock"], updated["tags"]) == ({"l": 2}, 3, {"white", "cold"}), updated


def count(products):
    for _ in range(25):
        products.update_item(Key={"id": "visits"}, UpdateExpression="ADD n :one", ExpressionAttributeValues={":one": 1})


counting = [threading.Thread(target=count, args=(at.Table("Products"),)) for at in (db, other, db, other)]
[thread.start() for thread in counting]
[thread.join() for thread in counting]
assert table.get_item(Key={"id": "visits"}, ConsistentRead=True)["Item"]["n"] == 100

with table.batch_writer() as batch:
    for number in range(30):
        batch.put_item(Item={"id": f"p{number}", "number": number})
found = table.scan(FilterExpression=Attr("number").gte(10))
assert found["Count"] == 20, found["Count"]
try:
    table.put_item(Item=item, ConditionExpression=Attr("id").not_exists())
    raise SystemExit("a condition was taken, and not kept")
except db.meta.client.exceptions.ClientError as error:
    assert "consensus" in str(error), error

os.environ["CARTWHEEL"] = f"http://127.0.0.1:{port}"
shop = runpy.run_path(os.path.join(os.path.dirname(__file__), "../../examples/python/shop.py"))["app"]
visitor = shop.test_client()
for _ in range(2):
    visitor.post("/", data={"add": "milk"})
assert "2 × milk" in visitor.get("/").text and "It is empty" in shop.test_client().get("/").text
print("boto3, and the example shop with Flask-Session: all is as it should be")
