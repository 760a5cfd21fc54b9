// A shopping-cart service that uses Cartwheel through the AWS SDK for JavaScript.
// Set CARTWHEEL to the URL of any node's HTTP port.
//
//     cartwheel dev &
//     npm install @aws-sdk/client-dynamodb @aws-sdk/lib-dynamodb
//     node examples/node/shop.mjs
//
//     curl -X POST localhost:3000/ann/milk     # adds one
//     curl -X DELETE localhost:3000/ann/milk
//     curl localhost:3000/ann

import { createServer } from "node:http";
import { CreateTableCommand, DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocumentClient, GetCommand, UpdateCommand } from "@aws-sdk/lib-dynamodb";

const client = new DynamoDBClient({
  endpoint: process.env.CARTWHEEL ?? "http://127.0.0.1:7480",
  region: "here",
  credentials: { accessKeyId: "any", secretAccessKey: "any" },
});
const db = DynamoDBDocumentClient.from(client);
const TableName = "Carts";

await client
  .send(new CreateTableCommand({
    TableName,
    BillingMode: "PAY_PER_REQUEST",
    KeySchema: [{ AttributeName: "id", KeyType: "HASH" }],
    AttributeDefinitions: [{ AttributeName: "id", AttributeType: "S" }],
  }))
  .catch((error) => {
    if (error.name !== "ResourceInUseException") throw error;
  });

const changes = {
  // Concurrent ADDs to a top-level number merge, and SDK retries are idempotent.
  POST: { UpdateExpression: "ADD #sku :one", ExpressionAttributeValues: { ":one": 1 } },
  DELETE: { UpdateExpression: "REMOVE #sku" },
};

const server = createServer(async (request, response) => {
  const [id, sku] = request.url.slice(1).split("/").map(decodeURIComponent);
  const change = changes[request.method];
  try {
    if (change && sku) {
      const ExpressionAttributeNames = { "#sku": sku };
      await db.send(new UpdateCommand({ TableName, Key: { id }, ExpressionAttributeNames, ...change }));
    }
    const { Item } = await db.send(new GetCommand({ TableName, Key: { id } }));
    response.end(`${JSON.stringify(Item ?? { id })}\n`);
  } catch (error) {
    response.writeHead(500).end(`${error.message}\n`);
  }
});
server.listen(process.env.PORT ?? 3000, "127.0.0.1");
