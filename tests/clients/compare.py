"""The same requests, by boto3, to Cartwheel and to dynalite, an imitation of DynamoDB: the examples of AWS's API reference as
botocore ships them, and requests of each kind that the developer guide shows. Arguments: the two ports.

A request *behaves* if both answer the same, or fail with the same type of error. Every other one must be in REFUSED or DIFFERS."""

import copy
import sys

import boto3
import botocore.session
from boto3.dynamodb.types import TypeSerializer
from botocore.config import Config
from botocore.exceptions import ClientError

# Fields and operations that Cartwheel refuses by name.
REFUSED = ["ConditionExpression", "UpdateTable", "IndexName", "AttributeUpdates"]
# Requests with other answers, and why.
DIFFERS = {
    "reserved word": "reserved words are taken as names",
    "filter on a key": "a query's filter may name a key",
}
config = Config(parameter_validation=False, retries={"total_max_attempts": 1})
clients = [boto3.client("dynamodb", endpoint_url=f"http://127.0.0.1:{port}", region_name="us-east-1", config=config,
                        aws_access_key_id="any", aws_secret_access_key="any") for port in sys.argv[1:3]]
counts = {}


def typed(item):
    return {name: TypeSerializer().serialize(value) for name, value in item.items()}


def comparable(value, name, operation):
    """Sorts what has no order, and leaves out of a table's description what is of the one who made it."""
    if name in ("Table", "TableDescription") and "KeySchema" in value:
        units = [value["ProvisionedThroughput"][field] for field in ("ReadCapacityUnits", "WriteCapacityUnits")]
        return [value[field] for field in ("TableName", "KeySchema", "AttributeDefinitions")] + units
    if isinstance(value, dict):
        return {key: comparable(value[key], key, operation) for key in sorted(value) if key != "ResponseMetadata"}
    if isinstance(value, list):
        values = [comparable(one, "", operation) for one in value]
        return values if name == "L" or (name, operation) == ("Items", "Query") else sorted(values, key=repr)
    return value


def ask(client, operation, request):
    try:
        answer = getattr(client, botocore.xform_name(operation))(**copy.deepcopy(request))
    except ClientError as error:
        return error.response["Error"]["Code"], error.response["Error"]["Message"]
    if operation == "CreateTable":
        client.get_waiter("table_exists").wait(TableName=request["TableName"], WaiterConfig={"Delay": 0.05})
    return comparable(answer, "", operation), ""


def compare(name, operation, source="guide", **request):
    ours, why = ask(clients[0], operation, request)
    if refused := [field for field in REFUSED if field in request or field == operation]:
        theirs = f"a refusal of {refused[0]}"
        verdict = "refused by name" if ours == "ValidationException" and refused[0] in why else "WRONG"
    else:
        theirs, _ = ask(clients[1], operation, request)
        verdict = "WRONG" if (ours == theirs) == (name in DIFFERS) else "behave" if ours == theirs else "differ as listed"
    counts[source, verdict] = counts.get((source, verdict), 0) + 1
    if verdict == "WRONG":
        print(f"{name} ({request.get('TableName')}):\n  here  {ours} {why}\n  there {theirs}")


def reference():
    examples = botocore.session.get_session().get_component("data_loader").load_service_model("dynamodb", "examples-1")["examples"]
    for operation in ("CreateTable DescribeTable ListTables PutItem BatchWriteItem UpdateItem GetItem BatchGetItem Query Scan "
                      "DeleteItem UpdateTable DeleteTable").split():
        for example in examples[operation]:
            compare(example["title"], operation, "reference", **example["input"])


def with_values(text, **fields):
    """The fields of a request, with those of the placeholders that its expressions use."""
    values = {":n": 2, ":big": 500, ":s": "bike", ":start": "b", ":list": ["bell"], ":set": {"red", "grey"}, ":type": "SS"}
    words = "".join(char if char.isalnum() or char in ":#" else " " for char in text).split()
    if used := {name: value for name, value in values.items() if name in words}:
        fields["ExpressionAttributeValues"] = typed(used)
    if "#r" in words:
        fields["ExpressionAttributeNames"] = {"#r": "reviews"}
    return fields


def guide(table, names):
    compare("create", "CreateTable", TableName=table, BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": name, "KeyType": role} for name, role in zip(names, ("HASH", "RANGE"))],
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in names])
    item = typed({"pk": "bike", "sk": "bike", "price": 500, "colours": {"red", "black"}, "parts": ["a", "b", "c", "d"], "photo": b"x",
                  "reviews": {"good": ["fast", "light"], "votes": 1}, "sold": False, "note": None})
    at = {"TableName": table, "Key": {name: item[name] for name in names}}
    for text in ("SET price = :n, title = :s|SET parts[1] = :s|SET parts[9] = :s|SET #r.good[0] = :s, #r.bad = :list|"
                 "SET price = price - :n|SET parts = list_append(parts, :list)|SET parts = list_append(:list, parts)|"
                 "SET price = if_not_exists(price, :n)|SET stock = if_not_exists(stock, :n) + :n|REMOVE sold, note|REMOVE parts[1]|"
                 "REMOVE parts[2], parts[1]|REMOVE #r.votes|ADD stock :n|ADD price :n|ADD colours :set|DELETE colours :set|"
                 "SET price = price + :n REMOVE sold ADD stock :n|SET pk = :s|SET a = :n, a = :s|SET a = nothing|ADD sold :n|"
                 "SET nothing.a = :n|SET a =|ADD parts :list").split("|"):
        for client in clients:
            client.put_item(TableName=table, Item=item)
        compare(text, "UpdateItem", **with_values(text, UpdateExpression=text, ReturnValues="ALL_NEW", **at))
    for wanted in ("NONE", "ALL_OLD", "UPDATED_OLD", "UPDATED_NEW"):
        text = "SET #r.votes = :n ADD price :n"
        compare(wanted, "UpdateItem", **with_values(text, UpdateExpression=text, ReturnValues=wanted, **at))
    for text in ("price", "price, colours, nothing", "parts[2], parts[0]", "#r.good[1], #r.votes"):
        compare(text, "GetItem", **with_values(text, ProjectionExpression=text, **at))
    compare("reserved word", "GetItem", ProjectionExpression="comment", **at)
    compare("capacity", "GetItem", ReturnConsumedCapacity="INDEXES", ConsistentRead=True, **at)
    compare("capacity", "PutItem", TableName=table, Item=item | typed({"a": "x" * 3000}), ReturnConsumedCapacity="TOTAL")
    compare("old item", "PutItem", TableName=table, Item=item, ReturnValues="ALL_OLD")
    for wrong in ({"pk": {"N": "1"}}, {"pk": {"S": ""}}, {"a": {"SS": []}}, {"a": {"N": "x"}}, {"a": {"S": "x" * 410_000}}):
        compare("wrong item", "PutItem", TableName=table, Item=item | wrong)
    compare("condition", "DeleteItem", ConditionExpression="attribute_exists(pk)", **at)
    puts = [{"PutRequest": {"Item": typed({"pk": "bike" if "sk" in names else name, "sk": name, "price": len(name)})}}
            for name in ("a", "b", "bell", "chain", "é")]
    compare("batch", "BatchWriteItem", RequestItems={table: puts}, ReturnConsumedCapacity="TOTAL")
    compare("twice in a batch", "BatchWriteItem", RequestItems={table: puts * 2})
    compare("batch", "BatchGetItem", RequestItems={table: {"Keys": [at["Key"]], "AttributesToGet": ["price"]}})
    for text in ("price BETWEEN :n AND :big|price IN (:n, :big)|attribute_not_exists(#r.votes)|attribute_type(colours, :type)|"
                 "contains(sk, :start)|size(parts) > :n|NOT (price < :n OR sk = :s) AND price <> :big").split("|"):
        compare(text, "Scan", **with_values(text, TableName=table, FilterExpression=text))
    for more in "| AND sk = :s| AND sk < :s| AND sk >= :s| AND sk BETWEEN :start AND :s| AND begins_with(sk, :start)| OR sk = :s| AND sk = :n".split("|"):
        text = "pk = :s" + more
        if "sk" in names or not more:
            compare(text, "Query", **with_values(text, TableName=table, KeyConditionExpression=text))
    query = with_values(":s", TableName=table, KeyConditionExpression="pk = :s")
    for more in ({"Select": "COUNT"}, {"Limit": 2, "ScanIndexForward": False}, {"Limit": 0}, {"IndexName": "ByPrice"},
                 {"Limit": 3, "FilterExpression": "attribute_exists(photo)"}):
        compare(str(more), "Query", **query, **more)
    if "sk" in names:
        compare("next page", "Query", ExclusiveStartKey=at["Key"], ScanIndexForward=False, **query)
    def legacy(operator, *values):
        return {"ComparisonOperator": operator, "AttributeValueList": [TypeSerializer().serialize(value) for value in values]}
    for sort in (legacy("BETWEEN", "b", "c"), legacy("BEGINS_WITH", "be"), legacy("NE", "b")) if "sk" in names else (None,):
        conditions = {"pk": legacy("EQ", "bike")} | ({"sk": sort} if sort else {})
        compare(str(conditions), "Query", TableName=table, KeyConditions=conditions, QueryFilter={"price": legacy("GT", 1)})
    compare("older filter", "Scan", TableName=table, ScanFilter={"colours": legacy("CONTAINS", "red"), "none": legacy("NULL")})
    compare("filter on a key", "Query", FilterExpression="pk = :s", **query)
    compare("delete", "DeleteItem", ReturnValues="ALL_OLD", **at)
    compare("deleted", "GetItem", **at)
    compare("update creates", "UpdateItem", ReturnValues="ALL_NEW", **at)


reference()
guide("Plain", ["pk"])
guide("Sorted", ["pk", "sk"])
for (source, verdict), count in sorted(counts.items()):
    print(f"beside dynalite, {source}: {count} {verdict}")
sys.exit(any(verdict == "WRONG" for _, verdict in counts))
