// Each way of changing keys changes only what the user has changed.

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
import { base64, ctl, endpoints, fill, gateway, get, home, pairOf, put, putLeased, v2 } from "./cluster.mjs";

const editor = (page) => page.getByRole("textbox", { name: "Value" });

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
    await see(page, "Import 1 key");
    await look(page, "import");
    await endImport(page, "1 key written, 1 skipped");
    assert.deepEqual([get("/app/config"), (await pairOf("/app/config")).lease], ["exported", lease]);
    assert.equal(await pairOf("/app/lock"), undefined);
    await beginImport(page, file);
    await page.getByLabel("Import leased keys").check();
    await see(page, "Import 2 keys");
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
    await visit(page, "keys?key=/neighbour");
    await see(page, "/neighbour", "Selection");
    await press(page, "Delete");
    await finish(page, "Delete");
    assert.ok((await gateway("lease/timetolive", { ID: other })).TTL > 0, "another client's lease stays");
  });
});

/** Tries a name that is taken, and then a free one. */
async function rename(page, taken, free) {
  await press(page, "Rename");
  await tryRename(page, taken, "exists, so nothing was renamed");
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

/** Holds the page's `nth` transaction from now on, while `act` runs. */
async function duringTxn(page, nth, act) {
  let seen = 0;
  await page.route("**/kv/txn", async (route) => {
    if (++seen === nth) await act();
    await route.fallback();
  });
}

test("only an unsaved edit guards the page, and the user's own writes are no conflict", async () => {
  await put([["/draft", "stored"]]);
  await inPage(`${home}#/keys?key=/draft`, async (page) => {
    const isGuarded = () => page.evaluate(() => !dispatchEvent(new Event("beforeunload", { cancelable: true })));
    await see(page, "stored");
    assert.equal(await isGuarded(), false);
    await type(page, "first");
    await press(page, "Rename");
    await tryRename(page, "/moved", "has an unsaved edit");
    await finish(page, "Cancel");
    assert.equal(await isGuarded(), true);
    await press(page, "Set TTL");
    await page.getByLabel("TTL in seconds").fill("9000");
    await finish(page, "Set");
    await see(page, "· 2 writes");
    await duringTxn(page, 1, () => type(page, "second"));
    await save(page, 3);
    await save(page, 4);
    assert.equal(get("/draft"), "second");
    await press(page, "Hex");
    await type(page, "ff 1 2");
    await press(page, "Save");
    await see(page, "Each byte needs two");
  });
});

test("a rename refuses glued names, a small quota and locks before it moves a key", async () => {
  await fill("/stay/", 1);
  ctl("limit", "prefix", "/few/", "--keys=70");
  ctl("limit", "prefix", "/tiny/", "--bytes=1000");
  await inPage(`${home}#/keys?prefix=/stay/`, async (page) => {
    await press(page, "Rename");
    await tryRename(page, "/glued", "as in /glued/");
    await tryRename(page, "/few/", "room for 70 keys, not 100");
    await tryRename(page, "/tiny/", "room for 1,000 bytes, not 1,200");
    await gateway("lease/grant", { ID: 255, TTL: 3600 });
    await gateway("lock/lock", { name: base64("/stay/job"), lease: 255 });
    await tryRename(page, "/free/", "/stay/job/ff belongs to a lock");
  });
  assert.equal(get("/stay/10000"), "x");
});

test("a rename shows its progress, and what is left after Escape or beside a writer", async () => {
  await fill("/from/", 2);
  await inPage(`${home}#/keys?prefix=/from/`, async (page) => {
    await duringTxn(page, 2, async () => {
      await see(page, "Moved 64 of 200 keys");
      await page.keyboard.press("Escape");
      await page.locator("dialog").waitFor({ state: "detached" });
    });
    await press(page, "Rename");
    await tryRename(page, "/to/", "Stopped after 128 of 200 keys");
    await look(page, "unfinished");
    await finish(page, "Close");
    await see(page, "72 keys");
    await see(page, /\/from\/101\d\d/, "Selection");
    await duringTxn(page, 1, () => put([["/from/10000", "newer"]]));
    await press(page, "Rename");
    await tryRename(page, "/to/", "delete the outdated copy in /to/");
    ctl("del", "/to/10000");
    await finish(page, "Rename");
  });
  assert.equal(get("/to/10000"), "newer");
});

test("an import tells of a doubtful file", () =>
  inPage(`${home}#/keys`, async (page) => {
    const pair = { key: base64("/doubt"), value: base64("1") };
    for (const [file, text] of [
      [{ kvs: [pair], more: true }, "The file is incomplete"],
      [{ kvs: [pair, pair] }, "the key /doubt twice"],
      [{ kvs: [pair, { key: base64("/b"), Value: "" }] }, 'unknown field "Value"'],
    ]) {
      await beginImport(page, JSON.stringify(file));
      await see(page, text);
      await finish(page, file.more ? "Cancel" : "Close");
    }
  }));

test("v2 shows a directory's TTL, and refuses what would change expiry or bytes", async () => {
  ctl("limit", "prefix", "/brief/", "--bytes=1000");
  await v2("/brief", { dir: "true", ttl: "36000" });
  await v2("/brief/key", { value: "x".repeat(600) });
  await v2("/lasting", { value: "for ever" });
  await fetch(`${endpoints[1]}/v2/keys/brief/latin?value=caf%E9`, { method: "PUT" });
  await inPage(`${home}#/v2?key=/brief/key`, async (page) => {
    await see(page, "/brief/ expires in 10 h");
    await press(page, "Rename");
    await tryRename(page, "/brief//key", "two slashes");
    await tryRename(page, "/out", "/brief/ has a TTL");
    await tryRename(page, "/brief/copy", "room for a copy of the key: the prefix /brief/ has");
    await finish(page, "Cancel");
    await visit(page, "v2?key=/lasting");
    await see(page, "for ever");
    await press(page, "Rename");
    await tryRename(page, "/brief/in", "/brief/ has a TTL");
    await finish(page, "Cancel");
    await visit(page, "v2?prefix=/brief/");
    await see(page, "/brief/ expires in 10 h");
    await press(page, "Export");
    await submit(page, "Download");
    await see(page, "/brief/latin may have bytes that are not UTF-8");
  });
});
