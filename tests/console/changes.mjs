// Each way of changing keys changes only what the user has changed.

import assert from "node:assert/strict";
import { test } from "node:test";
import { exported, finish, follow, inPage, look, press, save, see, submit, type, visit } from "./browser.mjs";
import { base64, ctl, fill, gateway, get, home, pairOf, put, putLeased, v2 } from "./cluster.mjs";

const editor = (page) => page.getByRole("textbox", { name: "Value" });

async function beginImport(page, text) {
  await press(page, "Import");
  await page
    .getByLabel("File")
    .setInputFiles({ name: "keys.json", mimeType: "application/json", buffer: Buffer.from(text) });
  await page.getByLabel("Overwrite keys").check();
}

async function endImport(page, counts) {
  await page.getByRole("button", { name: /^Import \d/ }).click();
  await see(page, `Done: ${counts}`);
  await finish(page, "Close");
}

test("each line keeps its end, and a new line gets the usual one", () =>
  inPage(home, async (page) => {
    for (const [key, before, after] of [
      ["/crlf", "a\r\nb\r\n", "a2\r\nnew\r\nb\r\n"],
      ["/mixed", "a\r\nb\nc\rd\r\r\n", "a2\r\nnew\r\nb\nc\rd\r\r\n"],
      ["/mostly-lf", "a\nb\r\nc\n", "a2\nnew\nb\r\nc\n"],
    ]) {
      await put([[key, before]]);
      await visit(page, `keys?key=${key}`);
      await see(page, key, "Selection");
      await editor(page).press("End");
      await page.keyboard.type("2\nnew");
      await save(page, 2);
      assert.equal(get(key), after);
    }
    await put([["/crlf.json", '{"a":1}\r\n']]);
    await visit(page, "keys?key=/crlf.json");
    await press(page, "Indent");
    await save(page, 2);
    assert.equal(get("/crlf.json"), '{\r\n  "a": 1\r\n}\r\n');
  }));

test("a custom resource shows all digits, also in its history", async () => {
  for (const id of ["1234567890123456788", "1234567890123456789"])
    await put([["/thing", `{"apiVersion":"a/v1","kind":"Thing","id":${id},"share":-1.5e-1,"text":"7"}`]]);
  await inPage(`${home}#/keys?key=/thing`, async (page) => {
    for (const line of ["id: 1234567890123456789", "share: -0.15", "text: '7'"]) await see(page, line);
    await follow(page, "History");
    await page.locator(".cm-deletedChunk", { hasText: "1234567890123456788" }).waitFor();
  });
});

test("undo takes back the user's edits, but not another client's write", async () => {
  await put([["/limit", "old"]]);
  await inPage(`${home}#/keys?key=/limit`, async (page) => {
    await type(page, "mine");
    await save(page, 2);
    await put([["/limit", "theirs"]]);
    await see(page, "theirs");
    await editor(page).press("x");
    for (let undos = 0; undos < 4; undos++) await page.keyboard.press("Control+z");
    assert.equal(await editor(page).innerText(), "theirs");
  });
});

for (const [view, write, read] of [
  ["keys", (key, value) => put([[key, value]]), get],
  ["v2", (key, value) => v2(key, { value }), async (key) => (await v2(key))?.value ?? ""],
]) {
  test(`${view}: no dialog acts on a value that was written after it opened`, async () => {
    await write("/race/key", "first");
    await inPage(`${home}#/${view}?key=/race/key`, async (page) => {
      for (const [button, action, input] of [
        ["Delete", "Delete"],
        ["Rename", "Rename", "/race/moved"],
        ["Set TTL", "Set", "60"],
      ]) {
        await press(page, button);
        if (input) await page.getByRole("dialog").locator("input").fill(input);
        await write("/race/key", `during ${button}`);
        await see(page, `during ${button}`);
        await submit(page, action);
        await see(page, "Another client has changed the key");
        await finish(page, "Cancel");
        assert.deepEqual([await read("/race/key"), await read("/race/moved")], [`during ${button}`, ""]);
      }
      assert.equal((await gateway("lease/leases", {})).leases, undefined);
      await visit(page, `${view}?prefix=/race/`);
      await page.getByRole("button", { name: /^Delete (prefix|directory)/ }).click();
      await see(page, "Delete 1 key");
      await write("/race/key", "last");
      await submit(page, "Delete 1 key");
      await see(page, "nothing was deleted");
      await finish(page, "Cancel");
      await visit(page, `${view}?key=/race/key`);
      await press(page, "Delete");
      await finish(page, "Delete");
      assert.equal(await read("/race/key"), "");
    });
  });
}

test("an import keeps leases, and creates a leased key only on request", async () => {
  await put([["/app/config", "exported"]]);
  const lock = await putLeased("/app/lock", "");
  await inPage(`${home}#/keys?prefix=/app/`, async (page) => {
    const file = await exported(page);
    assert.ok(file.includes(`"lease":${lock}}`), file);
    await gateway("lease/revoke", { ID: lock });
    const lease = await putLeased("/app/config", "changed");
    await beginImport(page, file);
    await see(page, "skips 1 key with a lease");
    await look(page, "import");
    await endImport(page, "1 key written, 1 skipped");
    assert.deepEqual([get("/app/config"), (await pairOf("/app/config")).lease], ["exported", lease]);
    assert.equal(await pairOf("/app/lock"), undefined);
    await beginImport(page, file);
    await page.getByLabel("Import leased keys").check();
    await endImport(page, "2 keys written");
  });
});

test("an import takes neither a missing value nor plain text for a value", async () => {
  await put([
    ["/typed/a", "kept"],
    ["/typed/binary", atob("true")],
  ]);
  await inPage(`${home}#/keys?prefix=/typed/`, async (page) => {
    await beginImport(page, ctl("get", "/typed/", "--prefix", "--keys-only", "-w", "json"));
    await see(page, "The file has no values");
    await endImport(page, "0 keys written, 2 skipped");
    await beginImport(page, JSON.stringify({ kvs: [{ key: base64("/typed/a"), value: "true" }] }));
    await see(page, '"true" looks like plain text');
    await submit(page, "Import 1 key");
    await page.locator("[name=base64]:invalid:focus").waitFor();
    await finish(page, "Cancel");
    await beginImport(page, await exported(page));
    await endImport(page, "2 keys written");
    assert.equal(get("/typed/a"), "kept");
  });
});

test("a v2 export has hidden keys and TTLs, and an import keeps them", async () => {
  await v2("/app/session", { dir: "true", ttl: "900" });
  await v2("/app/session/_state", { value: "1" });
  await v2("/app/leader", { value: "a", ttl: "900" });
  await v2("/app/member", { value: "a", ttl: "900" });
  await v2("/_etcd/registry/token", { value: "1" });
  await inPage(`${home}#/v2?prefix=/app/`, async (page) => {
    const file = await exported(page);
    await press(page, "Delete directory");
    await finish(page, "Delete 3 keys");
    await v2("/app/leader", { value: "b", ttl: "5000" });
    await beginImport(page, file);
    await endImport(page, "4 keys written");
    const leader = await v2("/app/leader");
    assert.ok(leader.value === "a" && leader.ttl > 900, JSON.stringify(leader));
    for (const key of ["/app/session", "/app/member"]) assert.ok((await v2(key)).ttl > 0, key);
    assert.equal((await v2("/app/session/_state")).value, "1");
    assert.doesNotMatch(await exported(page), /_etcd/);
  });
});

test("bringing back a key whose lease has ended comes with a warning", async () => {
  const ID = await putLeased("/ended", "1");
  await inPage(`${home}#/keys?key=/ended`, async (page) => {
    await type(page, "2");
    await gateway("lease/revoke", { ID });
    await see(page, "This key had a lease");
    await press(page, "Discard");
    await follow(page, "History");
    await page.getByRole("navigation", { name: "Versions" }).getByRole("link").nth(1).click();
    await press(page, "Revert to this");
    await see(page, "That version had a lease");
  });
});

test("a key gets a TTL, another lease, or none", async () => {
  await put([["/expiring", "kept"]]);
  const other = await putLeased("/neighbour", "1");
  await inPage(`${home}#/keys?key=/expiring`, async (page) => {
    await press(page, "Set TTL");
    await page.getByLabel("TTL in seconds").fill("36000");
    await look(page, "set-ttl");
    await finish(page, "Set");
    await see(page, /changed in revision \d+ · lease \w+ · expires in 10 h/);
    await look(page, "leased-key");
    await follow(page, /^lease /);
    await see(page, "/expiring", "Leases");
    assert.equal(await page.getByRole("button", { name: "Revoke" }).count(), 1);
    await follow(page, "/expiring");
    await press(page, "Set TTL");
    await page.getByLabel("The key expires").selectOption("lease");
    await page.getByLabel("Lease ID").fill(BigInt(other).toString(16));
    await finish(page, "Set");
    await see(page, "· 3 writes");
    assert.equal((await pairOf("/expiring")).lease, other);
    await press(page, "Set TTL");
    await page.getByLabel("The key expires").selectOption("never");
    await finish(page, "Set");
    assert.deepEqual([get("/expiring"), (await pairOf("/expiring")).lease], ["kept", undefined]);
  });
});

/** Tries a name that is taken, and then a free one. */
async function rename(page, taken, free) {
  await press(page, "Rename");
  await page.getByLabel("New name").fill(taken);
  await submit(page, "Rename");
  await see(page, "exists, so nothing was renamed");
  await page.getByLabel("New name").fill(free);
  await finish(page, "Rename");
  await page.getByRole("heading", { name: free, exact: true }).waitFor();
}

test("a key and a prefix are renamed with their leases, and replace nothing", async () => {
  await fill("/old/", 2);
  await put([["/taken/10150", "theirs"]]);
  const lease = await putLeased("/old/a", "\xff\r\n");
  await inPage(`${home}#/keys?key=/old/a`, async (page) => {
    await rename(page, "/old/10000", "/old/b");
    await visit(page, "keys?prefix=/old/");
    await see(page, "201 keys");
    await rename(page, "/taken/", "/new/");
    await see(page, "201 keys");
    await press(page, "Rename");
    await look(page, "rename");
  });
  const moved = await pairOf("/new/b");
  assert.deepEqual([moved.value, moved.lease], [base64("\xff\r\n"), lease]);
  assert.equal(ctl("get", "/old/", "--prefix"), "");
  assert.equal(ctl("get", "/taken/", "--prefix"), "/taken/10150\ntheirs\n");
});

test("a v2 key gets a TTL, keeps it in a rename, and loses it on request", async () => {
  for (const key of ["/old", "/taken"]) await v2(key, { value: key });
  await inPage(`${home}#/v2?key=/old`, async (page) => {
    const setTtl = async (secs) => {
      await press(page, "Set TTL");
      await page.getByLabel("TTL in seconds").fill(secs);
      await finish(page, "Set");
    };
    await setTtl("36000");
    await see(page, "expires in 10 h");
    await rename(page, "/taken", "/new");
    await see(page, "expires in 10 h");
    await setTtl("");
  });
  const { value, ttl } = await v2("/new");
  assert.deepEqual([value, ttl, await v2("/old")], ["/old", undefined, undefined]);
});
