// Does each task of the console in Chromium. `tests/e2e/console.rs` starts the three members and this script.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { test } from "node:test";
import { browser, follow, inPage, look, press, save, see, submit, type } from "./browser.mjs";
import { background, base64, children, ctl, endpoints, gateway, get, home, pids, put, v2 } from "./cluster.mjs";

const MARKUP = `<img src=x onerror="document.title='owned'"></script>&"'`;

/** A field of a protobuf message. @type {(number: number, bytes: string) => string} */
const field = (number, bytes) => String.fromCharCode(number * 8 + 2, bytes.length) + bytes;

test("the overview shows members, quotas and charts", async () => {
  await put(Array.from({ length: 120 }, (_, at) => [`/jobs/queue/${String(at).padStart(3, "0")}`, "x".repeat(900)]));
  await put([
    ["/shop/config.json", '{"currency":"EUR","id":12345678901234567890}'],
    ["/shop/flags.yaml", "checkout: true\n"],
    ["/hidden/key", "1"],
  ]);
  await inPage(home, async (page) => {
    await see(page, "3 of 3 members up");
    await see(page, "Leader", "Members");
    await see(page, "/shop/", "Quotas of prefixes");
    await page.locator(".plot canvas").first().waitFor();
    await look(page, "overview");
    await press(page, "Dark theme");
    await page.reload();
    await page.waitForFunction(() => getComputedStyle(document.body).backgroundColor === "rgb(14, 17, 23)");
  });
});

test("the tree has pages, a search and live updates, and works by keyboard", () =>
  inPage(`${home}#/keys?prefix=/jobs/queue/`, async (page) => {
    await see(page, "099", "Tree");
    await press(page, "Next page");
    await see(page, "119", "Tree");
    await put([["/jobs/queue/live", "1"]]);
    await see(page, "live", "Tree");
    await page.keyboard.press("/");
    await page.locator("#search:focus").waitFor();
    await page.keyboard.type("FLAGS\n");
    await see(page, "/shop/flags.yaml", "Tree");
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("Enter");
    await see(page, "checkout", "Selection");
    await page.keyboard.press("4");
    await page.getByRole("heading", { name: "Usage" }).waitFor();
  }));

test("the editor checks JSON, detects a concurrent edit, and reverts", () =>
  inPage(`${home}#/keys?key=/shop/config.json`, async (page) => {
    await press(page, "Indent");
    await save(page, 2);
    const indented = '{\n  "currency": "EUR",\n  "id": 12345678901234567890\n}';
    assert.equal(get("/shop/config.json"), indented);
    await look(page, "keys");
    await type(page, "{broken");
    await page.keyboard.press("Control+s");
    await see(page, "This is not valid JSON");
    await type(page, '{"currency":"USD"}');
    await put([["/shop/config.json", '{"currency":"CHF"}']]);
    await page.keyboard.press("Control+s");
    await see(page, "Another client has changed this key");
    assert.equal(get("/shop/config.json"), '{"currency":"CHF"}');
    await press(page, "Overwrite");
    await see(page, "· 4 writes");
    await follow(page, "History");
    await page.locator(".cm-deletedChunk", { hasText: "CHF" }).waitFor();
    await look(page, "history");
    await page.getByRole("navigation", { name: "Versions" }).getByRole("link").nth(2).click();
    await press(page, "Revert to this");
    await submit(page, "Revert");
    await see(page, "· 5 writes");
    assert.equal(get("/shop/config.json"), indented);
  }));

test("a save keeps the lease and the bytes that were not edited", async () => {
  await gateway("lease/grant", { ID: 77, TTL: 600 });
  await gateway("kv/put", { key: base64("/leased"), value: base64("\xef\xbb\xbfa\r\nb"), lease: 77 });
  await inPage(`${home}#/keys?key=/leased`, async (page) => {
    await page.getByRole("textbox", { name: "Value" }).press("Control+End");
    await page.keyboard.type("c");
    await save(page, 2);
    const [pair] = (await gateway("kv/range", { key: base64("/leased") })).kvs;
    assert.deepEqual([pair.value, pair.lease], [base64("\xef\xbb\xbfa\r\nbc"), "77"]);
  });
});

test("keys that are binary, huge, or full of markup or slashes stay text", async () => {
  await put([
    [`/odd/${MARKUP.replace("/", "")}`, MARKUP],
    ["/odd/\xff\0\\", "\x00\x01\xfe"],
    ["/odd////", "only slashes"],
    [`/odd/${"k".repeat(50_000)}`, "v".repeat(1_200_000)],
  ]);
  await inPage(`${home}#/keys?prefix=/odd/`, async (page) => {
    const open = (name) => page.getByRole("region", { name: "Tree" }).getByRole("link", { name }).first().click();
    await open("<img src=x");
    await see(page, MARKUP, "Selection");
    await open(/^\/\/\//);
    await see(page, "only slashes");
    await open("kkkk");
    await see(page, "1.2 MB · 1 write");
    await look(page, "huge");
    await open("\\xff\\x00\\\\");
    await see(page, "00 01 fe");
    await type(page, "ca fe");
    await save(page, 2);
    assert.equal((await gateway("kv/range", { key: base64("/odd/\xff\0\\") })).kvs[0].value, base64("\xca\xfe"));
    for (const view of ["Usage", "Activity"]) {
      await follow(page, view);
      await see(page, "/odd/");
    }
    assert.equal(await page.locator("main img").count(), 0);
    assert.notEqual(await page.title(), "owned");
  });
});

test("an export survives the deletion of its prefix, which shows the count first", () =>
  inPage(`${home}#/keys?prefix=/odd/`, async (page) => {
    const read = async () =>
      (await gateway("kv/range", { key: base64("/odd/"), range_end: base64("/odd0") })).kvs?.map(({ key, value }) => [
        key,
        value,
      ]);
    const before = await read();
    await press(page, "Export");
    const [download] = await Promise.all([page.waitForEvent("download"), submit(page, "Download")]);
    await press(page, "Delete prefix");
    await see(page, "Delete 4 keys");
    await put([["/odd/late", "1"]]);
    await submit(page, "Delete 4 keys");
    await see(page, "nothing was deleted");
    await submit(page, "Delete 5 keys");
    await page.getByRole("dialog").waitFor({ state: "detached" });
    assert.equal(await read(), undefined);

    await press(page, "Import");
    const choose = (buffer) =>
      page.getByLabel("File").setInputFiles({ name: "keys.json", mimeType: "application/json", buffer });
    await choose(Buffer.from('{"kvs":[{"key":"YQ=="},{"key":"not base64"}]}'));
    await see(page, "Entry 2");
    await choose(readFileSync(await download.path()));
    await put([["/odd////", "only slashes"]]);
    await submit(page, "Import 4 keys");
    await see(page, "Done: 3 keys written, 1 skipped");
    assert.deepEqual(await read(), before);
    ctl("del", "/odd/", "--prefix");
  }));

test("a Secret of Kubernetes is decoded and masked, also in its history", async () => {
  const metadata = field(1, field(1, "db") + field(12, field(1, "last-applied") + field(2, "hunter2")));
  const secret = (password) =>
    `k8s\0${field(1, field(1, "v1") + field(2, "Secret"))}${field(2, metadata + field(2, field(1, "password") + field(2, password)))}`;
  await put([["/registry/secrets/default/db", secret("hunter1")]]);
  await put([["/registry/secrets/default/db", secret("hunter2")]]);
  await inPage(`${home}#/keys?key=/registry/secrets/default/db`, async (page) => {
    for (const tab of ["History", "Value"]) {
      await follow(page, tab);
      await page
        .getByRole("textbox", { name: tab === "Value" ? tab : "Changes" })
        .getByText(/kind|unchanged/)
        .first()
        .waitFor();
      assert.equal(await page.getByText(/hunter|aHVudGVy/).count(), 0);
    }
    await see(page, "password: ••••");
    await look(page, "secret");
    await press(page, "Reveal secret");
    await see(page, `password: ${base64("hunter2")}`);
  });
});

test("v2 keys are paged, edited with their TTL, and deleted", async () => {
  await Promise.all(
    Array.from({ length: 102 }, (_, at) =>
      v2(`/services/web-${String(at).padStart(3, "0")}`, { value: "10.0.0.1", ttl: "900" }),
    ),
  );
  await inPage(`${home}#/v2?prefix=/services/`, async (page) => {
    await press(page, "Next page");
    await follow(page, "web-101");
    await type(page, "10.0.0.2 & more");
    const [response] = await Promise.all([
      page.waitForResponse((one) => one.request().method() === "PUT"),
      press(page, "Save"),
    ]);
    const { node } = await response.json();
    assert.ok(node.value === "10.0.0.2 & more" && node.ttl > 0, JSON.stringify(node));
    await look(page, "v2");
    await follow(page, "services/");
    await press(page, "Export");
    const [download] = await Promise.all([page.waitForEvent("download"), submit(page, "Download")]);
    await press(page, "Delete directory");
    await submit(page, "Delete 102 keys");
    await see(page, "No keys.");
    await press(page, "Import");
    await page.getByLabel("File").setInputFiles(await download.path());
    await submit(page, "Import 102 keys");
    await see(page, "Done: 102 keys written");
    assert.equal((await v2("/services/web-101")).value, "10.0.0.2 & more");
  });
});

test("usage, activity, leases and locks", async () => {
  await background("elect", "scheduler", "node-a");
  await background("lock", "migrations");
  await inPage(`${home}#/usage`, async (page) => {
    await page.locator(".treemap a").first().waitFor();
    await look(page, "usage");
    await page.getByRole("region", { name: "Largest" }).getByRole("link", { name: "/jobs/" }).click();
    await see(page, "121 keys · 110 kB live");
    await follow(page, "Activity");
    await see(page, "127.0.0.1", "Clients");
    await look(page, "activity");
    await follow(page, "Leases and locks");
    await see(page, "node-a", "Locks and elections");
    await see(page, "migrations/", "Locks and elections");
    await look(page, "leases");
    await page.getByRole("row", { name: "/leased" }).getByRole("button").click();
    await submit(page, "Revoke");
    await page.getByRole("row", { name: "/leased" }).waitFor({ state: "detached" });
  });
  children.splice(0).forEach((child) => child.kill("SIGKILL"));
});

test("another site can use neither the console nor the proxy", async () => {
  const link = await background("console", "--port=0");
  const site = createServer((_, response) => response.end("<p>another site</p>")).listen(0, "127.0.0.1");
  await once(site, "listening");
  const page = await browser.newPage();
  await page.goto(link);
  await see(page, "3 of 3 members up");
  assert.ok(!page.url().includes("key="));
  await page.goto(`http://127.0.0.1:${site.address().port}/`);
  for (const url of [home, link.split("#")[0]]) {
    await page.evaluate(async (api) => {
      const request = {
        method: "POST",
        body: JSON.stringify({ key: btoa("/foreign") }),
        headers: { "x-quorate-console": "on" },
      };
      for (const mode of ["cors", "no-cors"]) await fetch(`${api}api/v3/kv/put`, { ...request, mode }).catch(() => {});
    }, url);
  }
  await page.close();
  site.close();
  assert.equal(ctl("get", "/foreign"), "");
});

test("the read-only mode offers no change", async () =>
  inPage(await background("console", "--port=0", "--read-only"), async (page) => {
    await see(page, "Read-only");
    await page.evaluate(() => (location.hash = "#/keys?key=/shop/flags.yaml"));
    await see(page, "checkout");
    assert.equal(await page.getByRole("button", { name: /Save|Delete|New key/ }).count(), 0);
  }));

test("an edit survives the loss of the leader", async () => {
  const { members, leader } = await gateway("inspect/overview", {});
  const lost = members.findIndex((member) => member.id === leader);
  const [own, other] = [(lost + 1) % 3, (lost + 2) % 3];
  try {
    await inPage(`${endpoints[own]}/console/#/keys?key=/shop/flags.yaml`, async (page) => {
      await type(page, "checkout: false");
      for (const member of [lost, other]) process.kill(pids[member], "SIGSTOP");
      await see(page, "This member has no leader");
      process.kill(pids[other], "SIGCONT");
      await page.getByText("This member has no leader").waitFor({ state: "detached" });
      await save(page, 2);
      await follow(page, "Overview");
      await see(page, "2 of 3 members up");
      await see(page, "does not respond", "Members");
      await look(page, "degraded");
      process.kill(pids[lost], "SIGCONT");
      await see(page, "3 of 3 members up");
    });
  } finally {
    for (const pid of pids) process.kill(pid, "SIGCONT");
  }
});

test("an administrator creates a narrow user, who then sees only its prefix", async () => {
  await inPage(`${home}#/users`, async (page) => {
    const dialog = async (button, fields, action) => {
      await button.click();
      for (const [label, text] of Object.entries(fields)) {
        const input = page.getByRole("dialog").locator(`[name=${label}]`);
        await (label === "role" || label === "access" ? input.selectOption(text) : input.fill(text));
      }
      await submit(page, action);
      await page.getByRole("dialog").waitFor({ state: "detached" });
    };
    const button = (name) => page.getByRole("button", { name });
    await dialog(button("New role"), { name: "shop" }, "Create");
    await dialog(button("Grant permission"), { key: "/shop/", access: "READWRITE" }, "Grant");
    await dialog(button("New user"), { name: "alice", password: "sesame" }, "Create");
    await dialog(button("Grant role"), { role: "shop" }, "Grant");
    await see(page, "/shop/*", "Roles");
    await look(page, "users");
  });
  ctl("user", "add", "root:secret");
  ctl("auth", "enable");
  await inPage(`${home}#/keys?prefix=/shop/`, async (page) => {
    await page.getByLabel("User", { exact: true }).fill("alice");
    await page.getByLabel("Password").fill("wrong");
    await press(page, "Log in");
    await see(page, "authentication failed");
    await look(page, "login");
    await page.getByLabel("Password").fill("sesame");
    await press(page, "Log in");
    await see(page, "config.json", "Tree");
    await press(page, "New key");
    await page.getByRole("dialog").getByLabel("Key").fill("/shop/new");
    await submit(page, "Continue");
    await type(page, "1");
    await save(page, 1);
    for (const [view, text] of [
      ["Overview", "members up"],
      ["Usage", "config.json"],
      ["Activity", "Hottest keys"],
      ["Leases and locks", "Locks and elections"],
      ["Users and roles", "/shop/*"],
      ["Keys", "All keys"],
    ]) {
      await follow(page, view);
      await see(page, text);
      assert.doesNotMatch(await page.locator("body").innerText(), /hidden|jobs|registry|root|migrations/);
    }
    await page.evaluate(() => (location.hash = "#/keys?key=/hidden/key"));
    await see(page, "permission denied");
    await press(page, "Log out");
    await page.getByLabel("Password").waitFor();
  });
});
