// The driver in Node, Deno and Bun.

import process from "node:process";
import { createInterface } from "node:readline";
import { finish, interpret } from "./interpreter.js";

for await (const line of createInterface({ input: process.stdin })) {
  void interpret(line, (answer) => process.stdout.write(`${answer}\n`));
}
await finish();
