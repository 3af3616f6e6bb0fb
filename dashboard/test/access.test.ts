// Users of few and many rights, below a path of nginx. Each test continues from the one before.

import assert from "node:assert/strict";
import { before, test } from "node:test";
import { fixture, PAGES, type Tab } from "./support/browser";
import { PASSWORD, until } from "./support/cluster";

const { cluster, open } = fixture();
let ui = "";

before(async () => {
  const settings = () => ["cluster.shards=8", "security.auth_staleness=3s"];
  await cluster.start({ zones: ["default", "default", "default"], hasAuth: true, settings });
  ui = `${await cluster.nginx()}/ui`;
  await cluster.put(["app/a", "logs/a", "secret/a"].map((key) => [key, `value of ${key}`]));
  for (const name of ["app%2F%2Fjobs", "secret"])
    await cluster.call("POST", `/v1/streams/${name}`, "hello");
});

async function signIn(User: string, Password = PASSWORD): Promise<Tab> {
  const tab = await open(ui);
  tab.expect(401);
  await tab.fill({ User, Password });
  await tab.click("Sign in");
  return tab;
}

test("root signs in, sees each page, and manages users and roles", async () => {
  const tab = await signIn("root", "wrong");
  await tab.page.getByRole("alert").waitFor();
  await tab.inspect("sign in");
  await tab.fill({ Password: PASSWORD });
  await tab.click("Sign in");
  await tab.sees("The cluster is healthy");
  await tab.page.reload();
  for (const title of PAGES) await tab.go(title);
  await tab.click("New role");
  await tab.fill({ Name: "app", Prefix: "app/", read: true, write: true });
  await tab.click("Add a prefix");
  const second = tab.dialog.getByRole("group", { name: "Grant 2" });
  await second.getByLabel("Prefix").fill("logs/");
  await second.getByLabel("read").check();
  await tab.fill({ metrics: true });
  await tab.inspect("new role");
  await tab.finish("Save");
  await tab.click("Edit role app");
  await tab.fill({ metrics: false });
  await tab.finish("Save");
  assert.deepEqual((await cluster.call("GET", "/v1/auth/roles/app")).grants, [
    { prefix: "app/", allow: ["read", "write"] },
    { prefix: "logs/", allow: ["read"] },
  ]);
  await tab.click("New user");
  await tab.fill({ Name: "root", Password: PASSWORD, app: true });
  await tab.click("Save");
  await tab.sees("It exists already");
  await tab.fill({ Name: "ada" });
  await tab.finish("Save");
  await tab.click("Edit user ada");
  await cluster.call("PUT", "/v1/auth/users/ada", { roles: [] });
  await tab.click("Save");
  await tab.sees("has been changed since you opened it");
  await cluster.call("PUT", "/v1/auth/users/ada", { roles: ["app"] });
  await tab.finish("Save");
  await tab.inspect("Users and roles");
  await cluster.call("PUT", "/v1/auth/roles/old", { grants: [] });
  await cluster.call("PUT", "/v1/auth/users/old", { roles: ["old"] });
  await cluster.call("PUT", "/v1/auth/users/eve", { password: PASSWORD });
  await cluster.call("PUT", "/v1/auth/users/eve", {
    password: "a new password",
    keep_old_ms: 600_000,
  });
  await tab.page.reload();
  await tab.click("Delete user eve");
  await cluster.call("PUT", "/v1/auth/users/eve", { roles: ["app"] });
  await tab.click("Delete");
  await tab.sees("has been changed since you opened it");
  await cluster.call("PUT", "/v1/auth/users/eve", { roles: [] });
  // The use of an old password shows in the API, and is no change of the user.
  const authorization = `Basic ${Buffer.from(`eve:${PASSWORD}`).toString("base64")}`;
  assert((await fetch(`${cluster.url}/v1/auth/whoami`, { headers: { authorization } })).ok);
  await tab.finish("Delete");
  for (const kind of ["user", "role"]) {
    await tab.click(`Delete ${kind} old`);
    await tab.sees(kind === "role" ? "No user holds this role" : "ends its tokens");
    await tab.finish("Delete");
    assert.equal((await cluster.send("GET", `/v1/auth/${kind}s/old`)).status, 404);
  }
  const stored = () => tab.page.evaluate(() => JSON.stringify([sessionStorage, localStorage]));
  assert.doesNotMatch(await stored(), /wörd/);
  await tab.click("Sign out");
  await tab.page.getByRole("heading", { name: "Sign in" }).waitFor();
  assert.equal(await stored(), "[{},{}]");
});

test("a role is deleted only while its users are those that the dialog names", async () => {
  await cluster.call("PUT", "/v1/auth/roles/staff", { grants: [] });
  await cluster.call("PUT", "/v1/auth/users/bob", { roles: ["staff"] });
  const tab = await signIn("root");
  await tab.go("Users and roles");
  await tab.click("Delete role staff");
  await tab.sees("1 user will lose this role: bob");
  await cluster.call("PUT", "/v1/auth/users/cyd", { roles: ["staff"] });
  await tab.click("Delete");
  await tab.sees("The users of this role have changed, so nothing was deleted");
  await tab.sees("2 users will lose this role: bob, cyd");
  assert.deepEqual((await cluster.call("GET", "/v1/auth/users/cyd")).roles, ["staff"]);
  await tab.inspect("delete role");
  await tab.finish("Delete");
  assert.equal((await cluster.send("GET", "/v1/auth/roles/staff")).status, 404);
});

test("a user of few rights is offered only what succeeds", async () => {
  const tab = await signIn("ada");
  await tab.sees("Your permissions");
  await tab.inspect("few rights");
  const links = await tab.page.getByRole("navigation").getByRole("link").allInnerTexts();
  assert.deepEqual(links, ["Overview", "Keys", "Streams", "Quotas"]);
  await tab.go("Keys");
  assert.deepEqual(await tab.page.getByRole("treeitem").allInnerTexts(), ["app/", "logs/"]);
  await tab.row("logs/").click();
  await tab.row("a").click();
  await tab.sees("value of logs/a");
  assert.equal(await tab.page.getByRole("button", { name: /^(Edit|Delete|Watch)$/ }).count(), 0);
  await cluster.call("PUT", "/v1/auth/roles/app", {
    grants: [{ prefix: "app/", allow: ["read", "write"] }],
  });
  tab.expect(403);
  await tab.misses("value of logs/a");
  await tab.row("app/").waitFor();
  await tab.fill({ Prefix: "app/" });
  await tab.click("List");
  await tab.click("Watch");
  await tab.sees(/^live$/);
  await tab.click("New key");
  await tab.fill({ Key: "app//../b", "Value as text": "x".repeat(100_000) });
  await tab.finish("Create");
  await tab.sees("1 change");
  assert.equal((await cluster.get("app//../b"))?.length, 100_000);
  await tab.go("Streams");
  await tab.click("Latest messages app//jobs");
  await tab.sees("hello");
  assert.equal(await tab.page.getByText("secret").count(), 0);
  await tab.page.goto(`${ui}/#/nodes`);
  await tab.sees("No such page");
  await cluster.call("DELETE", "/v1/auth/users/ada");
  await tab.sees("Your sign-in has ended");
});

test("a password renews its token", async () => {
  const tab = await signIn("root");
  await tab.sees("The cluster is healthy");
  const renewed = tab.page.waitForResponse(/auth\/token$/);
  await tab.page.clock.setSystemTime(Date.now() + 600_000);
  assert.equal((await renewed).status(), 200);
});

test("without a majority, only the health checks are shown, and they name the nodes", async () => {
  const { token } = await cluster.call("POST", "/v1/auth/token");
  const tab = await open(ui);
  tab.expect(401, 503, 504);
  await tab.click("Token");
  await tab.page.getByRole("textbox", { name: "Token" }).fill(` ${token}\n`);
  await tab.click("Sign in");
  await tab.go("Nodes");
  await Promise.all([cluster.kill("b"), cluster.kill("c")]);
  await tab.sees("cannot serve");
  assert.equal(await tab.page.getByRole("article").count(), 0);
  const fresh = await open(ui);
  fresh.expect(401, 503);
  await fresh.sees(/\bb\b.*\bc\b/);
  await fresh.inspect("outage");
  cluster.run("b");
  await until("the majority", async () => (await cluster.send("GET", "/readyz")).ok);
  await tab.sees("Zone default");
  await fresh.page.getByRole("heading", { name: "Sign in" }).waitFor();
});
