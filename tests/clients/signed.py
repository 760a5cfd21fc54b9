"""boto3 against nodes that ask for access keys, over TLS. Arguments: an HTTP port, the authority's certificate, and an
access key as `cartwheel access-key create --json` prints it."""

import json
import sys

import boto3
from botocore.exceptions import ClientError

port, authority, key = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])


def connect(key_id, secret):
    return boto3.client("dynamodb", endpoint_url=f"https://localhost:{port}", region_name="here", verify=authority,
                        aws_access_key_id=key_id, aws_secret_access_key=secret)


db = connect(key["id"], key["secret"])
db.create_table(TableName="Shop", BillingMode="PAY_PER_REQUEST", KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
                AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}])
milk = {"id": {"S": "mjölk"}}
db.put_item(TableName="Shop", Item=milk)
for client, table, expected in ((connect(key["id"], "wrong"), "Shop", "InvalidSignatureException"),
                                (connect("nobody", key["secret"]), "Shop", "UnrecognizedClientException"),
                                (db, "Staff", "AccessDeniedException")):
    try:
        client.delete_item(TableName=table, Key=milk)
        raise SystemExit(f"there was no {expected}")
    except ClientError as error:
        assert error.response["Error"]["Code"] == expected, error
assert db.get_item(TableName="Shop", Key=milk, ConsistentRead=True)["Item"] == milk
print("boto3 with signatures, over TLS: all is as it should be")
