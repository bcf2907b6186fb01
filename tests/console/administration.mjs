// Quotas, alarms, users with JSON Web Tokens, a rate limit, and at last the loss of the quorum.

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  beginImport,
  endImport,
  exported,
  finish,
  follow,
  inPage,
  look,
  press,
  save,
  see,
  submit,
  tryRename,
  type,
  visit,
} from "./browser.mjs";
import { ctl, fill, gateway, home, pids, put, v2 } from "./cluster.mjs";

async function logIn(page, name) {
  await page.getByLabel("User", { exact: true }).fill(name);
  await page.getByLabel("Password").fill("secret");
  await press(page, "Log in");
  await page.locator("form.login").waitFor({ state: "detached" });
}

async function addRole(page, name) {
  await press(page, "New role");
  await page.getByRole("dialog").getByLabel("Name").fill(name);
  await finish(page, "Create");
  await see(page, name, "Roles");
}

test("a refused save names the full prefix", async () => {
  await put([["/small/a", "x".repeat(900)]]);
  await inPage(`${home}#/keys?key=/small/b`, async (page) => {
    await type(page, "x".repeat(900));
    await press(page, "Save");
    await see(page, "the prefix /small/ has 908 B of its quota of 1.0 kB");
    await look(page, "full-prefix");
  });
});

test("the overview compacts and disarms", async () => {
  await put([["/shop/a", "1"]]);
  const { header } = await put([["/shop/a", "2"]]);
  await gateway("maintenance/alarm", { action: "ACTIVATE", memberID: header.member_id, alarm: "NOSPACE" });
  await inPage(home, async (page) => {
    await see(page, "Alarm NOSPACE");
    await see(page, "908 B of 1.0 kB", "Quotas of prefixes");
    await look(page, "alarm");
    await press(page, "Compact");
    await look(page, "compact");
    await finish(page, "Compact");
    await press(page, "Disarm");
    await finish(page, "Disarm");
    await see(page, "Healthy");
  });
  assert.equal((await gateway("inspect/history", { key: btoa("/shop/a") })).compacted, header.revision);
  await put([["/shop/a", "three"]]);
});

test("the overview tells of an audit log that loses lines", () =>
  inPage(home, async (page) => {
    const json = await gateway("inspect/overview", {});
    json.members[1].audit_error = "No space left on device";
    await page.route("**/inspect/overview", (route) => route.fulfill({ json }));
    await see(page, `The audit log of ${json.members[1].name} is losing lines: No space left on device`);
  }));

test("root grants all keys, and stays logged in while it manages roles", async () => {
  await fill("/catalog/", 20);
  await put([
    ["/mixed/a", ""],
    ["/mixed/b", ""],
    ["/mixed/c", ""],
    ["/mixed/d", ""],
  ]);
  await v2("/legacy", { value: "of version two" });
  for (const command of [
    "role add shop",
    "role grant-permission shop readwrite /shop/ --prefix",
    "role grant-permission shop read /catalog/ --prefix",
    "role grant-permission shop read /catalog/10001",
    "role grant-permission shop read /mixed/a",
    "role grant-permission shop read /mixed/c",
    "user add shop:secret",
    "user grant-role shop shop",
    "user add root:secret",
    "auth enable",
  ])
    ctl(...command.split(" "));
  await inPage(`${home}#/users`, async (page) => {
    await logIn(page, "root");
    for (const [role, key] of [
      ["empty", ""],
      ["zero", "\\x00"],
    ]) {
      await addRole(page, role);
      const row = page.getByRole("row", { name: role });
      await row.getByRole("button", { name: "Grant permission" }).click();
      await page.getByLabel("Key", { exact: true }).fill(key);
      await finish(page, "Grant");
      await row.getByText("all keys").waitFor();
    }
    await visit(page, "keys?key=/shop/a");
    await see(page, "three");

    // A reload forgets the password. Then only keys need a new login.
    await visit(page, "users");
    await page.reload();
    for (const role of ["first", "second"]) await addRole(page, role);
    await visit(page, "keys?key=/shop/a");
    await logIn(page, "root");
    await see(page, "three");
  });
});

test("a narrow user exports its keys at its rate, and is offered only what it may do", () =>
  inPage(`${home}#/keys`, async (page) => {
    let refusals = 0;
    page.on("response", (response) => response.status() === 429 && response.url().endsWith("/range") && refusals++);
    await logIn(page, "shop");
    assert.equal(JSON.parse(await exported(page)).kvs.length, 2003);
    await page.locator(".tree a", { hasText: "/mixed/" }).getByText("2", { exact: true }).waitFor();
    assert.ok(refusals > 0);
    await visit(page, "keys?key=/shop/a");
    await type(page, "four");
    await save(page, 4);
    await visit(page, "keys?key=/catalog/10000");
    await see(page, "· 1 write");
    assert.equal(await page.getByRole("button", { name: /Save|Delete|Rename|Set TTL/ }).count(), 0);
    await follow(page, "Overview");
    await see(page, "members up");
    assert.equal(await page.getByRole("button", { name: "Compact" }).count(), 0);
  }));

test("a narrow user imports and renames within its permissions, and leaves no empty lease", async () => {
  ctl("--user=root:secret", "limit", "user", "shop", "--rate=0", "--leases=1");
  await inPage(`${home}#/keys?prefix=/shop/in/`, async (page) => {
    await logIn(page, "shop");
    const keys = ["/mixed/a", ...Array.from({ length: 70 }, (_, at) => `/shop/in/${at}`)];
    await beginImport(page, JSON.stringify({ kvs: keys.map((key) => ({ key: btoa(key), value: btoa("1") })) }));
    await see(page, "1 key that you may not write, beginning with /mixed/a");
    await endImport(page, "70 keys written, 1 skipped");
    await press(page, "Rename");
    await tryRename(page, "/catalog/", "no permission to write /catalog/0");
    // A full batch is above this cluster's --max-txn-ops.
    await tryRename(page, "/shop/out/", "/shop/out/");
    await visit(page, "keys?key=/shop/out/0");
    await press(page, "Set TTL");
    await page.getByLabel("TTL in seconds").fill("36000");
    await finish(page, "Set");
    await see(page, "expires in 10 h");
    await press(page, "Set TTL");
    await page.getByLabel("TTL in seconds").fill("600");
    await submit(page, "Set");
    await see(page, 'Set "Never" first');
    await page.getByLabel("The key expires").selectOption("never");
    await finish(page, "Set");
  });
  assert.match(ctl("--user=root:secret", "lease", "list"), /found 0 leases/);
});

test("without a quorum, an old login reads keys, and a new one sees which members are down", async () => {
  await inPage(home, async (page) => {
    await logIn(page, "root");
    for (const pid of pids.slice(1)) process.kill(pid, "SIGKILL");
    await see(page, "This member has no leader");
    await visit(page, "keys?key=/shop/a");
    await see(page, "four");
    await see(page, "/catalog/", "Tree");
    await visit(page, "v2?key=/legacy");
    await see(page, "of version two");
    await visit(page, "v2");
    assert.match(await exported(page), /of version two/);
    await visit(page, "keys?prefix=/catalog/");
    await see(page, "/catalog/", "Selection");
    assert.equal(JSON.parse(await exported(page)).kvs.length, 2000);
    await press(page, "Export");
    await see(page, "this member's copy");
  });
  await inPage(home, async (page) => {
    await logIn(page, "root");
    await see(page, "1 of 3 members up");
    await see(page, "does not respond", "Members");
    await look(page, "no-quorum");
    await follow(page, "Activity");
    await see(page, "are missing");
  });
});
