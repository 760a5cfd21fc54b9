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

# Fields that Cartwheel refuses by name, on atomic tables and on available ones.
REFUSED_IF_ATOMIC = ["IndexName"]
REFUSED = REFUSED_IF_ATOMIC + ["ConditionExpression", "Expected", "AttributeUpdates"]
# Tables whose names have this prefix are created as atomic tables.
ATOMIC = "Atomic"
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


def compare(name, operation, source="guide", equivalent=None, **request):
    """`equivalent` is sent to dynalite instead of a request that it is known to answer wrongly."""
    ours, why = ask(clients[0], operation, request)
    fields = REFUSED_IF_ATOMIC if request.get("TableName", "").startswith(ATOMIC) else REFUSED
    if refused := [field for field in fields if field in request]:
        theirs = f"a refusal of {refused[0]}"
        verdict = "refused by name" if ours == "ValidationException" and refused[0] in why else "WRONG"
    else:
        theirs, _ = ask(clients[1], operation, equivalent or request)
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


def legacy(operator, *values):
    return {"ComparisonOperator": operator,
            "AttributeValueList": [TypeSerializer().serialize(value) for value in values]}


def create(table, names):
    tag = {"Key": "cartwheel:mode", "Value": "atomic"}
    mode = {"Tags": [tag]} if table.startswith(ATOMIC) else {}
    compare("create", "CreateTable", TableName=table, BillingMode="PAY_PER_REQUEST", **mode,
            KeySchema=[{"AttributeName": name, "KeyType": role} for name, role in zip(names, ("HASH", "RANGE"))],
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in names])


def guide(table, names):
    create(table, names)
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
    compare("condition", "DeleteItem", ConditionExpression="attribute_not_exists(pk)", **at)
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
    for sort in (legacy("BETWEEN", "b", "c"), legacy("BEGINS_WITH", "be"), legacy("NE", "b")) if "sk" in names else (None,):
        conditions = {"pk": legacy("EQ", "bike")} | ({"sk": sort} if sort else {})
        compare(str(conditions), "Query", TableName=table, KeyConditions=conditions, QueryFilter={"price": legacy("GT", 1)})
    compare("older filter", "Scan", TableName=table, ScanFilter={"colours": legacy("CONTAINS", "red"), "none": legacy("NULL")})
    compare("filter on a key", "Query", FilterExpression="pk = :s", **query)
    compare("delete", "DeleteItem", ReturnValues="ALL_OLD", **at)
    compare("deleted", "GetItem", **at)
    compare("update creates", "UpdateItem", ReturnValues="ALL_NEW", **at)


def corner(name, operation, **request):
    compare(name, operation, "corners", **request)


def expect(name, expected, operation, **request):
    """Checks an answer that dynalite cannot give."""
    ours, why = ask(clients[0], operation, request)
    verdict = "behave" if ours == expected else "WRONG"
    counts["corners", verdict] = counts.get(("corners", verdict), 0) + 1
    if verdict == "WRONG":
        print(f"{name} ({request['TableName']}):\n  here     {ours} {why}\n  expected {expected}")


def updates(table, key_of):
    """Updates of a missing item, and of list elements past the end."""
    def update(text, key, equivalent=None):
        at = {"TableName": table, "Key": key}
        request = with_values(text, UpdateExpression=text, ReturnValues="ALL_NEW", **at)
        corner(text, "UpdateItem", **request,
               equivalent=request | {"UpdateExpression": equivalent or text})
        corner(f"after {text}", "GetItem", ConsistentRead=True, **at)

    for text in ("REMOVE b", "DELETE s :set", "REMOVE b DELETE s :set", "REMOVE m.b", "REMOVE l[0]"):
        # DynamoDB succeeds and creates no item. dynalite creates one, or refuses the nested path.
        at = {"TableName": table, "Key": key_of(text)}
        request = with_values(text, UpdateExpression=text, ReturnValues="ALL_NEW", **at)
        expect(text, {}, "UpdateItem", **request)
        expect(f"after {text}", {}, "GetItem", ConsistentRead=True, **at)
    for text in ("REMOVE b SET c = :n", "DELETE s :set ADD c :n", "ADD s :set", "SET l[0] = :n",
                 "SET c = if_not_exists(c, :n)"):
        update(text, key_of(text))
    # DynamoDB's indexes refer to the list before the update, but dynalite shifts them as it goes.
    equivalents = {"REMOVE l[0], l[1]": "REMOVE l[1], l[0]"}
    for parts in ([], ["a", "b"]):
        for text in ("SET l[9] = :s, l[5] = :n", "SET l[5] = :n, l[9] = :s",
                     "SET l[2] = :s, l[0] = :n, l[1] = :big", "SET l[9] = :s REMOVE l[0]",
                     "REMOVE l[7]", "REMOVE l[0], l[1]", "REMOVE l", "DELETE s :set"):
            for client in clients:
                client.put_item(TableName=table, Item=key_of("list") | typed({"l": parts}))
            update(text, key_of("list"), equivalents.get(text))


def batches(table, key_of):
    """A batch with one invalid item writes nothing."""
    valid = key_of("valid")
    for name, invalid in (("no key", {"a": {"S": "x"}}), ("twice", valid),
                          ("key type", key_of("x") | {"pk": {"N": "1"}}),
                          ("empty key", key_of("")), ("empty set", key_of("x") | {"a": {"SS": []}}),
                          ("too large", key_of("x") | {"a": {"S": "x" * 410_000}})):
        puts = [{"PutRequest": {"Item": item}} for item in (valid, invalid)]
        corner(name, "BatchWriteItem", RequestItems={table: puts})
        corner(f"after {name}", "GetItem", TableName=table, Key=valid, ConsistentRead=True)
    puts = [{"PutRequest": {"Item": valid}}]
    corner("missing table", "BatchWriteItem", RequestItems={table: puts, "Unknown": puts})
    corner("after missing table", "GetItem", TableName=table, Key=valid, ConsistentRead=True)


def conditions(table):
    """Filters and key conditions, as expressions and as legacy parameters."""
    create(table, ["pk", "sk"])
    values = [b"abc", "abc", {b"abc", b"b"}, {"b"}, [b"b", "b", 2], 2, {2}, None]
    for client in clients:
        for sort, value in zip("abcdefgh", values):
            client.put_item(TableName=table, Item=typed({"pk": "p", "sk": sort, "v": value}))
        client.put_item(TableName=table, Item=typed({"pk": "p", "sk": "z", "w": 1}))
    read = {"TableName": table, "ConsistentRead": True}
    for text in ("contains(v, :v)", "NOT contains(v, :v)", "begins_with(v, :v)", ":v < v",
                 "attribute_type(v, :v)"):
        for value in (b"b", b"ab", b"abc", b"ac", b"abcd", "b", "BS", 2):
            corner(f"{text} with {value!r}", "Scan", FilterExpression=text,
                   ExpressionAttributeValues=typed({":v": value}), **read)
    for low, high in ((1, 3), (3, 1), (1, "c")):
        corner(f"between {low} and {high}", "Scan", FilterExpression="v BETWEEN :low AND :high",
               ExpressionAttributeValues=typed({":low": low, ":high": high}), **read)
    for text in (":p = pk", ":p < pk", "(:p = pk) AND (sk = :c)", ":c = sk AND :p = pk",
                 *(f":p = pk AND :c {sign} sk" for sign in ("<", "<=", ">", ">=", "<>")),
                 "pk = :p AND :c BETWEEN sk AND sk", "pk = :p AND :c = :c", ":p = pk AND :c = v"):
        used = {name: name[1] for name in (":p", ":c") if name in text}
        corner(text, "Query", KeyConditionExpression=text, ExpressionAttributeValues=typed(used),
               **read)
    query = read | {"KeyConditions": {"pk": legacy("EQ", "p")}}
    for term in (legacy("IN", "abc", "x"), legacy("IN", 2), legacy("IN"), legacy("IN", 2, "abc"),
                 legacy("IN", {2}), legacy("CONTAINS", b"b"), legacy("NOT_CONTAINS", b"b"),
                 legacy("NOT_CONTAINS", "b"), legacy("NOT_CONTAINS", 2), legacy("NOT_CONTAINS"),
                 legacy("NE", 2), legacy("EQ", {2}), legacy("LT", {2}), legacy("BEGINS_WITH", 2),
                 legacy("BETWEEN", 3, 1), legacy("NOT_NULL"), legacy("LIKE", "a")):
        corner(str(term), "Query", QueryFilter={"v": term}, **query)
        corner(str(term), "Scan", ScanFilter={"v": term}, **read)
    corner("IN on a key", "Query", KeyConditions={"pk": legacy("IN", "p")}, **read)
    terms = {"v": legacy("EQ", 2), "w": legacy("NOT_NULL")}
    for operator in ("AND", "OR", "XOR"):
        # With OR, dynalite looks only at the first term.
        expression = with_values(":n", FilterExpression=f"v = :n {operator} attribute_exists(w)")
        corner(operator, "Scan", ScanFilter=terms, ConditionalOperator=operator, **read,
               equivalent=read | expression)
        corner(operator, "Query", QueryFilter=terms, ConditionalOperator=operator, **query,
               equivalent=query | expression)
    for mixed in ({"ConditionalOperator": "OR"}, {"ScanFilter": terms}):
        corner(f"expression with {mixed}", "Scan", FilterExpression="v = w", **mixed, **read)


def conditional_writes(table, key_of):
    """Conditions and `AttributeUpdates` on an atomic table, with and without an item."""
    key = key_of("conditional")
    item = key | typed({"n": 2, "s": "bike", "l": ["bell"], "colours": {"red", "black"},
                        "reviews": {"votes": 2}})
    at = {"TableName": table, "Key": key}

    def write(operation, equivalent=None, **fields):
        for exists in (True, False):
            for client in clients:
                if exists:
                    client.put_item(TableName=table, Item=item)
                else:
                    client.delete_item(**at)
            target = {"TableName": table, "Item": key} if operation == "PutItem" else at
            name = f"{operation} {fields}, {'with' if exists else 'without'} an item"
            corner(name, operation, **target, **fields, equivalent=target | (equivalent or fields))
            corner(f"after {name}", "GetItem", ConsistentRead=True, **at)

    for text in ("attribute_exists(pk)", "attribute_not_exists(pk)", "n = :n", "n <> :n",
                 "n < :big", "n = :s", "#r.votes >= :n", "n BETWEEN :n AND :big", "s IN (:n, :s)",
                 "begins_with(s, :start)", "contains(s, :start)", "size(colours) = :n",
                 "attribute_type(colours, :type)", "NOT n = :n",
                 "attribute_not_exists(pk) OR n > :n AND s = :s", "n =", "n = :undefined", "",
                 "if_not_exists(n, :n) = :n", "n + :n = :big", "n BETWEEN :big AND :n"):
        for operation in ("PutItem", "DeleteItem"):
            write(operation, **with_values(text, ConditionExpression=text, ReturnValues="ALL_OLD"))
        write("UpdateItem", **with_values(f"{text} :n", ConditionExpression=text,
                                          UpdateExpression="ADD n :n", ReturnValues="UPDATED_NEW"))
    write("PutItem", **with_values(":n", ConditionExpression="attribute_exists(pk)"))
    write("DeleteItem", **with_values(":n"))

    two = {"N": "2"}
    for term in ({"Exists": False}, {"Exists": True, "Value": two}, {"Value": two},
                 {"Value": {"N": "3"}}, legacy("GT", 1), legacy("NULL"), legacy("IN", 1, 2),
                 {"ComparisonOperator": "NE", "Value": two}, {"ComparisonOperator": "NOT_NULL"},
                 {}, {"Exists": True}, {"Exists": False, "Value": two}, legacy("BETWEEN", 1),
                 {"ComparisonOperator": "EQ"}, {"AttributeValueList": [two]},
                 legacy("EQ", 2) | {"Value": two}, legacy("EQ", 2) | {"Exists": True}):
        write("PutItem", Expected={"n": term})
    # With Exists, dynalite ignores the value, and with OR it looks only at the first term.
    write("DeleteItem", Expected={"n": {"Exists": True, "Value": {"N": "3"}}},
          equivalent={"Expected": {"n": {"Value": {"N": "3"}}}})
    for operator in ("AND", "OR"):
        text = f"attribute_not_exists(l) {operator} n = :n"
        write("DeleteItem", Expected={"l": {"Exists": False}, "n": {"Value": two}},
              ConditionalOperator=operator, equivalent=with_values(text, ConditionExpression=text))

    for name, action, value in (("n", "PUT", "x"), ("n", "ADD", 3), ("l", "ADD", ["a"]),
                                ("colours", "ADD", {"grey"}), ("colours", "DELETE", {"red"}),
                                ("colours", "DELETE", {"red", "black"}), ("s", "DELETE", None),
                                ("s", "ADD", "x"), ("s", "ADD", 1), ("s", "ADD", ["a"]),
                                ("n", "DELETE", 2), ("n", "PUT", None), ("pk", "PUT", "x")):
        update = {"Action": action} | ({} if value is None else typed({"Value": value}))
        write("UpdateItem", AttributeUpdates={name: update, "other": {"Value": two}},
              ReturnValues="UPDATED_NEW")
    # DynamoDB refuses an unknown action, but dynalite ignores it.
    expect("unknown action", "ValidationException", "UpdateItem",
           AttributeUpdates={"n": {"Action": "SET", "Value": two}}, **at)
    write("UpdateItem", AttributeUpdates={"n": {"Value": two}}, ConditionExpression="n = s")
    write("UpdateItem", Expected={"n": {"Value": two}}, UpdateExpression="REMOVE n")
    write("PutItem", Expected={"n": {"Value": two}}, ConditionExpression="n = s")


def tags(table):
    arns = [client.describe_table(TableName=table)["Table"]["TableArn"] for client in clients]
    for change in (
            ("TagResource", {"Tags": [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": ""}]}),
            ("TagResource", {"Tags": [{"Key": "a", "Value": "2"}]}),
            ("UntagResource", {"TagKeys": ["b", "missing"]})):
        for operation, fields in (change, ("ListTagsOfResource", {})):
            corner(f"{operation} {fields}", operation, ResourceArn=arns[0], **fields,
                   equivalent=fields | {"ResourceArn": arns[1]})


reference()
for prefix in ("", ATOMIC):
    for table, names in ((f"{prefix}Plain", ["pk"]), (f"{prefix}Sorted", ["pk", "sk"])):
        guide(table, names)
        for group in (updates, batches, conditional_writes) if prefix else (updates, batches):
            group(table, lambda text: typed({name: text for name in names}))
conditions("Conditions")
tags("Conditions")
for (source, verdict), count in sorted(counts.items()):
    print(f"beside dynalite, {source}: {count} {verdict}")
sys.exit(any(verdict == "WRONG" for _, verdict in counts))
