// Runs all recipes against RINGFORT_URL. They need an empty cluster.

import { Client } from "ringfort";
import { counter, rateLimiter, serviceRegistry, session, transfer } from "./keys.js";
import { leaderElection, lock } from "./locks.js";
import { jobQueue, outbox } from "./streams.js";
import { cache, featureFlags } from "./watches.js";

const recipes = {
  session,
  counter,
  "rate limiter": rateLimiter,
  "service registry": serviceRegistry,
  "feature flags": featureFlags,
  cache,
  "job queue": jobQueue,
  outbox,
  transfer,
  lock,
  "leader election": leaderElection,
};

const client = new Client();
for (const [name, recipe] of Object.entries(recipes)) {
  console.log(`${name}: ${await recipe(client)}`);
}
