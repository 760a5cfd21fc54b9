// dynamoose's `create`: of concurrent calls with one key, exactly one succeeds, and its item is
// stored. Usage: node create.mjs TABLE
import assert from "node:assert/strict";
import dynamoose from "dynamoose";

const CALLERS = 6;
const NAMES = 20;

const User = dynamoose.model("User", { name: String, caller: Number });
await new dynamoose.Table(process.argv[2], [User], { initialize: false }).initialize();

async function tryCreate(name, caller) {
  try {
    return [await User.create({ name, caller })];
  } catch (error) {
    if (error.name !== "ConditionalCheckFailedException") throw error;
    return [];
  }
}

for (let number = 0; number < NAMES; number++) {
  const name = `user-${number}`;
  const calls = Array.from({ length: CALLERS }, (_, caller) => tryCreate(name, caller));
  const created = (await Promise.all(calls)).flat();
  assert.equal(created.length, 1, `${name} was created ${created.length} times`);
  assert.equal((await User.get(name, { consistent: true })).caller, created[0].caller);
}
console.log(`${NAMES} users were created once each, with ${CALLERS} concurrent callers`);
