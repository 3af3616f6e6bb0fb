// A cluster that follows another one.

import { after, test } from "node:test";
import { fixture } from "./support/browser";
import { Cluster, until } from "./support/cluster";

const { cluster, open } = fixture();
const source = new Cluster();

after(() => source.stop());

test("a mirror shows its role and its lag, and warns when it stops", async () => {
  await Promise.all([cluster, source].map((each) => each.start({ zones: ["default"] })));
  await cluster.call("POST", "/v1/mirror", { action: "start", peer: [source.url] });
  await until("the first cut", async () => (await cluster.call("GET", "/v1/mirror")).promotable);
  const tab = await open(`${cluster.url}/ui/`);
  await tab.sees("mirror, following");
  await tab.sees("Behind the primary");
  await cluster.call("POST", "/v1/mirror", { action: "stop" });
  await tab.sees("mirror was stopped");
  await tab.inspect("mirror");
});
