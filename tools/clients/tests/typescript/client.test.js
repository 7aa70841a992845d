// The packed client against a scripted server, for the failures that a real gateway does not show on demand.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { test } from "node:test";
import { Client, StreamError } from "quorate-http-client";

/** Each step answers one request. Returns the client and the requests. */
async function scripted(context, options, ...steps) {
  const requests = [];
  const server = createServer((request, response) => steps[requests.push(request) - 1](response));
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  context.after(() => {
    server.closeAllConnections();
    server.close();
  });
  return [new Client({ url: `http://127.0.0.1:${server.address().port}`, ...options }), requests];
}

const broken = (response) => response.destroy();
const status = (code, body) => (response) => response.writeHead(code).end(body);
const problem = (status, code, action) => (response) =>
  response.writeHead(status, { "Content-Type": "application/problem+json" }).end(JSON.stringify({ status, code, action }));
const unauthorized = problem(401, "unauthorized", "stop");
const message = (number) => `id: p${number}\ndata: {"number":"${number}"}\n\n`;

test("a command keeps its key through failures and a new token", async (context) => {
  const token = (isRefused) => (isRefused ? "new" : "old");
  const [client, requests] = await scripted(context, { token }, broken, status(502), unauthorized, status(200, '"7"'));
  const result = await client.execute(1);
  assert.deepEqual([result.outcome, result.value], ["ok", "7"]);
  assert.deepEqual(new Set(requests.map((it) => it.headers["idempotency-key"])), new Set([result.key]));
  assert.equal(requests[3].headers.authorization, "Bearer new");
});

test("an outcome is unknown only if an attempt may have arrived", async (context) => {
  const [client] = await scripted(context, {}, unauthorized, status(413), broken, unauthorized);
  assert.equal((await client.execute(1)).outcome, "not-sent");
  assert.equal((await client.execute(1)).problem.code, "too-long");
  assert.equal((await client.execute(1)).outcome, "unknown");
  const [impatient] = await scripted(context, { patienceMs: 0 }, status(504));
  assert.equal((await impatient.execute(1)).outcome, "unknown");
});

test("a stream continues after silence and an expired token, and ends at a cut", async (context) => {
  const silent = (response) => response.write(`${message(1)}id: p2\ndata: {`);
  const expired = status(200, `${message(2)}event: problem\ndata: {"status":401,"action":"stop"}\n\n`);
  const steps = [silent, expired, status(200, message(3)), problem(409, "cut", "reconcile")];
  const [client, requests] = await scripted(context, { token: String }, ...steps);
  const numbers = [];
  await assert.rejects(async () => {
    for await (const event of client.follow("paid")) numbers.push(event.number);
  }, StreamError);
  assert.deepEqual(numbers, ["1", "2", "3"]);
  const asked = requests.map((it) => `${it.url.split("=")[1]} ${it.headers.authorization}`);
  assert.deepEqual(asked, ["new Bearer false", "p1 Bearer false", "p2 Bearer true", "p3 Bearer false"]);
});
