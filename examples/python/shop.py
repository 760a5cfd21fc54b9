"""A shop with a catalogue, carts and sessions, which uses Cartwheel through boto3.

    cartwheel dev &
    pip install boto3 Flask Flask-Session mypy-boto3-dynamodb
    flask --app examples/python/shop run

Then open http://127.0.0.1:5000. The shop connects to n1, or to the URL in CARTWHEEL. Kill other
nodes while you fill the cart: no acknowledged addition is lost.
"""

import os
from decimal import Decimal

import boto3
from flask import Flask, redirect, render_template_string, request, session
from flask_session import Session

db = boto3.resource(
    "dynamodb",
    endpoint_url=os.environ.get("CARTWHEEL", "http://127.0.0.1:7480"),
    region_name="here", aws_access_key_id="any", aws_secret_access_key="any",
)


def table(name):
    """Returns the named table, creating it with the partition key "id" if necessary."""
    try:
        return db.create_table(
            TableName=name, BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        )
    except db.meta.client.exceptions.ResourceInUseException:
        return db.Table(name)


catalogue, carts = table("Catalogue"), table("Carts")
for sku, price in {"coffee": "7.50", "milk": "1.20", "tea": "4.00"}.items():
    catalogue.put_item(Item={"id": sku, "price": Decimal(price)})

app = Flask(__name__)
app.config.update(SESSION_TYPE="dynamodb", SESSION_DYNAMODB=db, SESSION_DYNAMODB_TABLE="Sessions")
Session(app)

PAGE = """<!doctype html><title>Shop</title><h1>Shop</h1>
<form method="post">{% for item in catalogue %}
<p>{{ item.id }}, {{ item.price }} <button name="add" value="{{ item.id }}">Add</button></p>{% endfor %}
<h2>Your cart</h2>{% for sku, count in cart.items() %}
<p>{{ count }} × {{ sku }} <button name="remove" value="{{ sku }}">Remove</button></p>{% else %}<p>It is empty.</p>{% endfor %}
</form>"""


@app.get("/")
def show():
    cart = carts.get_item(Key={"id": key()}).get("Item", {})
    cart.pop("id", None)
    items = sorted(catalogue.scan()["Items"], key=lambda item: item["id"])
    return render_template_string(PAGE, catalogue=items, cart=cart)


@app.post("/")
def change():
    if sku := request.form.get("add"):
        # Concurrent ADDs to a top-level number merge, and SDK retries are idempotent.
        update("ADD #sku :one", sku, {":one": 1})
    elif sku := request.form.get("remove"):
        update("REMOVE #sku", sku, None)
    return redirect("/")


def key():
    """Returns the visitor's cart id, generating one on the first visit."""
    return session.setdefault("cart", os.urandom(8).hex())


def update(expression, sku, values):
    extra = {"ExpressionAttributeValues": values} if values else {}
    carts.update_item(Key={"id": key()}, UpdateExpression=expression,
                      ExpressionAttributeNames={"#sku": sku}, **extra)
