"""Measures the window of a retry: how many replaced writes of a partition key may follow an ADD
that was deleted, before its retry counts again. Usage: window.py HTTP_PORT"""
import http.client
import json
import sys
import uuid

connection = http.client.HTTPConnection("127.0.0.1", int(sys.argv[1]))
table = f"Window{uuid.uuid4().hex}"


def call(operation, invocation=None, **fields):
    headers = {"x-amz-target": f"DynamoDB_20120810.{operation}", "amz-sdk-invocation-id": invocation or str(uuid.uuid4())}
    connection.request("POST", "/", json.dumps({"TableName": table, **fields}).encode(), headers)
    answer = connection.getresponse()
    body = json.load(answer)
    assert answer.status == 200, body
    return body


def key(sku):
    return {"user": {"S": "ann"}, "sku": {"S": sku}}


def add_milk():
    call("UpdateItem", "the-same", Key=key("milk"), UpdateExpression="ADD n :n", ExpressionAttributeValues={":n": {"N": "1"}})


call("CreateTable", BillingMode="PAY_PER_REQUEST",
     KeySchema=[{"AttributeName": "user", "KeyType": "HASH"}, {"AttributeName": "sku", "KeyType": "RANGE"}],
     AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("user", "sku")])
add_milk()
call("DeleteItem", Key=key("milk"))
for replaced in range(5000):
    call("PutItem", Item=key("tea"))
    add_milk()
    if "Item" in call("GetItem", Key=key("milk"), ConsistentRead=True):
        break
else:
    sys.exit("the retry never counted again")
print(f"the retry counted again after {replaced} newer writes were replaced")
call("DeleteTable")
