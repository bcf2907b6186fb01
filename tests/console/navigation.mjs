// Finds keys and figures in a large store, also by keyboard and on a phone.

import assert from "node:assert/strict";
import { test } from "node:test";
import { finish, follow, inPage, look, press, save, see, submit, visit } from "./browser.mjs";
import { base64, fill, gateway, get, home, put, putLeased, v2 } from "./cluster.mjs";

const selection = (page, name) => page.locator(".tree [aria-current]", { hasText: name });

await fill("/carts/", 50);
for (let at = 0; at < 220; at++) await v2(`/carts/${10_000 + at}`, { value: "x" });

for (const view of ["keys", "v2"]) {
  test(`${view}: a link and a jump show their key in the tree`, () =>
    inPage(`${home}#/${view}?key=/carts/10210`, async (page) => {
      await selection(page, "10210").waitFor();
      await press(page, "Go to key");
      await page.getByLabel("Key, or its beginning").fill("/carts/9");
      await submit(page, "Go");
      await see(page, "No key begins with this");
      await page.getByLabel("Key, or its beginning").fill("/carts/1015");
      await finish(page, "Go");
      await selection(page, "10150").waitFor();
      await look(page, `jump-${view}`);
      await press(page, "First page");
      await see(page, "10000", "Tree");
    }));
}

test("folders have counts, and follow the chosen separator", async () => {
  await put([
    ["user::1::name", "a"],
    ["user::1::mail", "b"],
    ["user::2::name", "c"],
  ]);
  await inPage(`${home}#/keys?key=user::1::name`, async (page) => {
    await see(page, "5,000", "Tree");
    await page.getByLabel("Separator").fill("::");
    await page.getByRole("link", { name: "user::", exact: true }).getByText("3").waitFor();
    await page.reload();
    await page.getByRole("link", { name: "1::", exact: true }).getByText("2").waitFor();
    await selection(page, /^name/).waitFor();
    await look(page, "separator");
  });
});

test("the keyboard reaches the editor at once", () =>
  inPage(`${home}#/keys?key=/carts/10000`, async (page) => {
    await page.locator(".cm-content").waitFor();
    await selection(page, "10000").press("Tab");
    assert.equal(await page.locator(":focus").innerText(), "Next page");
    await page.keyboard.press("e");
    await page.locator(".cm-content:focus").waitFor();
    await press(page, "New key");
    await page.getByRole("dialog").getByLabel("Key").fill("/typed");
    await finish(page, "Continue");
    await page.locator(".cm-content:focus").waitFor();
    await page.keyboard.type("123");
    await save(page, 1);
    assert.equal(get("/typed"), "123");
  }));

test("the treemap draws many small keys as one cell", () =>
  inPage(`${home}#/usage?prefix=/carts/`, async (page) => {
    const cell = await page.getByRole("link", { name: "5,000 small keys" }).boundingBox();
    assert.ok(cell.width > 1000 && cell.height > 400, JSON.stringify(cell));
    await look(page, "flat-treemap");
  }));

test("the usage has the v2 keys", () =>
  inPage(`${home}#/usage`, async (page) => {
    await see(page, "221 keys, counting directories", "v2 keys");
    await page.getByRole("region", { name: "v2 keys" }).getByRole("link", { name: "/carts/" }).click();
    await see(page, "Delete directory");
  }));

test("a table sorts by size and by name, and has a filter", async () => {
  await put(Array.from("abcdefgh", (name, at) => [`/sizes/${name}`, "x".repeat(300 * (at + 1))]));
  await put([["/sizes/h", "x"]]);
  await inPage(`${home}#/keys?prefix=/sizes/`, async (page) => {
    const order = async () => (await page.locator("tbody a").allInnerTexts()).map((key) => key.at(-1)).join("");
    await see(page, "With history");
    assert.equal(await order(), "hgfedcba");
    for (const [column, expected] of [
      ["Live", "gfedcbah"],
      ["Live", "habcdefg"],
      ["Largest", "abcdefgh"],
    ]) {
      await press(page, column);
      assert.equal(await order(), expected);
    }
    await look(page, "prefix");
    await page.getByLabel("Filter these rows").fill("S/C");
    assert.equal(await order(), "c");
  });
});

test("the console's reads make no key hot", async () => {
  await inPage(home, async (page) => {
    for (const view of ["keys", "v2"]) {
      await visit(page, `${view}?key=/looked-at-${view}`);
      await see(page, `/looked-at-${view}`, "Selection");
    }
  });
  const { keys } = await gateway("inspect/activity", { limit: 200 });
  assert.deepEqual(
    keys.filter(({ name }) => name?.startsWith(base64("/looked-a"))),
    [],
  );
});

test("a phone shows the value, and a lease's time and button, without scrolling", async () => {
  await putLeased("/services/payments/instances/eu-west-1a", "10.0.0.1");
  await inPage(`${home}#/keys?key=/services/payments/instances/eu-west-1a`, async (page) => {
    await page.setViewportSize({ width: 390, height: 844 });
    const expectOnScreen = async (locator) => {
      const box = await locator.boundingBox();
      assert.ok(box.x + box.width <= 390 && box.y + box.height <= 844, JSON.stringify(box));
    };
    await expectOnScreen(page.locator(".editor"));
    await follow(page, "Leases and locks");
    await expectOnScreen(page.getByRole("button", { name: "Revoke" }));
    await expectOnScreen(page.locator(".meter"));
  });
});
