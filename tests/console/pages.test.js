// The main paths, in a cluster without logins that scene.py has filled. Later tests change what earlier ones have looked at.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { audit, follow, MARKUP, pageTest, press, rows, sees, setting, submit, visit } from "./browser.js";

/** @import { Page } from "playwright-core" */

const home = setting("CONSOLE_URL");

/**
 * @param {Page} page
 * @param {string} section
 */
function menu(page, section) {
  return follow(page.getByRole("navigation", { name: "Main" }), section);
}

/**
 * @param {Page} page
 * @param {number} offset In partition 0.
 */
function record(page, offset) {
  return page.locator(`tr[data-key="0/${offset}"]`);
}

/**
 * One column of a table, from the top.
 * @param {Page} page
 * @param {string} table
 * @param {number} column From 1.
 */
function cells(page, table, column) {
  return rows(page, table).locator(`td:nth-child(${column})`).allInnerTexts();
}

pageTest("a topic's partitions are drawn to scale, and the open transaction is named", `${home}/topics`, async (page) => {
  await audit(page, "topics");
  await page.getByLabel("Filter").fill("ORD");
  await rows(page, "Topics", "clicks").waitFor({ state: "detached" });
  assert.deepEqual(await cells(page, "Topics", 1), ["orders"]);
  await follow(page, "orders");
  await sees(page.locator(".notice"), "checkout-7");
  await rows(page, "Groups", "billing").waitFor();
  await rows(page, "Partitions").first().waitFor();
  assert.deepEqual(await cells(page, "Partitions", 5), ["67", "40", "25"]);
  assert.deepEqual(await cells(page, "Partitions", 6), ["72", "40", "25"]);
  const widths = await page.locator("rect.stable, rect.pending").evaluateAll((all) => all.map((one) => one.getBoundingClientRect().width));
  const offsets = widths.map((width) => Math.round((width / (widths[0] ?? 1)) * 67));
  assert.deepEqual(offsets, [67, 5, 40, 25]);
  await audit(page, "topic");
  await page.goBack();
  assert.equal(await page.getByLabel("Filter").inputValue(), "ORD");
});

pageTest("records are marked, paged, searched and exported", `${home}/topics/orders/records?partition=0`, async (page) => {
  await record(page, 71).waitFor();
  assert.deepEqual((await cells(page, "Records", 2)).slice(0, 8), ["71", "70", "69", "68", "67", "65", "64", "62"]);
  await page.getByLabel("Show markers").check();
  await press(page, "Show");
  await record(page, 66).waitFor();
  const newest = [
    "committed blocked",
    "committed blocked",
    "committed blocked",
    "open",
    "open",
    "abort marker",
    "aborted",
    "aborted",
    "commit marker",
    "committed",
  ];
  assert.deepEqual((await cells(page, "Records", 3)).slice(0, 10), newest);
  await audit(page, "records");
  await follow(page, "Older");
  await record(page, 0).waitFor();

  await page.getByLabel("Start at").selectOption("offset");
  await page.getByLabel("Offset", { exact: true }).fill("64");
  await press(page, "Show");
  await sees(page, "8 offsets, oldest first");
  await press(page, "Offset 64 of partition 0");
  assert.match(page.url(), /record=0%2F64/);
  await sees(page.locator("dialog"), "Its transaction was aborted", '"customer"', "t0064");
  await audit(page, "record");
  await press(page, "Value as Hex");
  await sees(page.locator("dialog"), "7b 22 6f 72");
  await page.keyboard.press("Escape");

  // The browser's zone is not UTC, and the field takes the time that the table shows.
  const time = (await record(page, 67).locator("td").nth(3).innerText()).replace(" ", "T").replace(/(:00)?\.?0*$/, "");
  await page.getByLabel("Start at").selectOption("time");
  await page.getByLabel("Local time", { exact: true }).fill(time);
  await press(page, "Show");
  await record(page, 64).waitFor({ state: "detached" });
  await record(page, 67).waitFor();

  await page.getByLabel("Start at").selectOption("");
  await page.getByLabel("Search", { exact: true }).fill("trace=t0065");
  await page.getByLabel("Search in").selectOption("header");
  await press(page, "Show");
  await sees(page, "Search complete: 1 found");
  await sees(record(page, 65), "aborted");
  assert.equal(await page.getByLabel("Start at").inputValue(), "");
  await audit(page, "search");
  await press(page, "Export");
  await sees(page.locator("dialog"), "Aborted and open records are included.");
  await audit(page, "export");
  const [download] = await Promise.all([page.waitForEvent("download"), submit(page, {}, "Download")]);
  const exported = JSON.parse(await readFile(await download.path(), "utf8"));
  assert.deepEqual([exported.offset, exported.state], [65, "aborted"]);
});

pageTest("a click opens a row, binary data is hex, and values are copied exactly", `${home}/topics/payments/records`, async (page) => {
  const dialog = page.locator("dialog");
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  const clipboard = await page.evaluateHandle(() => navigator.clipboard);
  const copied = async (/** @type {string} */ name) => {
    await press(page, name);
    await sees(page.getByRole("button", { name }), "Copied");
    return clipboard.evaluate((it) => it.readText());
  };
  await sees(record(page, 0), "00 00 00 00 00 00 00 2a", "0a 0c 41");
  await record(page, 2).locator(".key .mono").dblclick();
  await audit(page, "payments");
  assert.equal(await page.evaluate(() => getSelection()?.toString()), "payment");
  assert.equal(await dialog.count(), 0);

  await record(page, 0).locator(".value").click();
  await sees(dialog, "42 as int64", "00 00 00 03");
  await audit(page, "binary");
  assert.equal(await copied("Copy hex header attempt"), "00 00 00 03");
  await press(page, "Key as Base64");
  assert.equal(await copied("Copy base64 key"), "AAAAAAAAACo=");

  for (const key of ["Escape", "Shift+Tab", "Enter"]) await page.keyboard.press(key);
  await sees(dialog, '"Müller 😀"', '"C:\\\\u00fc"', "9007199254740993", "1.50");
  // As over plain HTTP.
  await page.evaluate(() => void Object.defineProperty(navigator, "clipboard", { value: undefined }));
  const stored = '{"to": {"name": "M\\u00fcller \\ud83d\\ude00", "path": "C:\\\\u00fc"}, "id": 9007199254740993, "sum": 1.50}\r\n';
  assert.equal(await copied("Copy value"), stored);
});

pageTest(
  "a search starts at the newest record, and finds JSON text and fields",
  `${home}/topics/payments/records?q=müller`,
  async (page) => {
    await sees(page, "Search complete: 2 found", "Müller 😀");
    assert.deepEqual(await cells(page, "Records", 2), ["3", "1"]);
    await page.getByLabel("Search in").selectOption("field");
    for (const [filter, text] of Object.entries({ "sum>high": "must be followed by a number", "to.name=Müller": "complete: 1 found" })) {
      await page.getByLabel("Search", { exact: true }).fill(filter);
      await press(page, "Show");
      await sees(page, text);
    }
    await audit(page, "field");
  },
);

pageTest("a broker has disks, replicas and settings", `${home}/brokers`, async (page) => {
  await audit(page, "brokers");
  await rows(page, "Brokers", "Broker 2").getByText("serving").click();
  await rows(page, "Disks", "online", /\d+% used/).waitFor();
  await audit(page, "broker");
  await follow(page, "Replicas");
  await rows(page, "Replicas", "orders", "leader").first().waitFor();
  await audit(page, "broker-replicas");
  await follow(page, "Settings");
  await rows(page, "Settings", "default").first().waitFor();
  await page.getByLabel("Hide defaults").check();
  await page.getByText("default", { exact: true }).first().waitFor({ state: "detached" });
  await rows(page, "Settings", "group.share.session.timeout.ms", "5 min", "file").waitFor();
  await audit(page, "broker-settings");
});

pageTest("automatic reassignment is paused and resumed, and its moves are listed", `${home}/brokers`, async (page) => {
  for (const [verb, said] of Object.entries({ Pause: "is paused", Resume: "is resumed" })) {
    await press(page, verb);
    await submit(page, {}, verb);
    await sees(page, said);
  }
  // No real move lasts long enough.
  const moving = { state: "moving", drainedBrokers: [2], moves: [{ topic: "orders", partition: 1, goal: "drain", from: 2, to: 1 }] };
  await page.route("**/api/auto-reassign?*", async (route) => {
    await route.fulfill({ json: { ...(await (await route.fetch()).json()), ...moving } });
  });
  await rows(page, "Moves in progress", "orders", "drain").waitFor();
  await audit(page, "moves");
  await page.unrouteAll({ behavior: "wait" });
});

pageTest("an incomplete explanation is never an all-clear", `${home}/topics`, async (page) => {
  const json = { summary: "all is well", findings: [], gaps: ["broker 2 did not respond"] };
  await page.route("**/api/explain?*", (route) => route.fulfill({ json }), { times: 1 });
  await follow(page, "refunds");
  await sees(page.locator(".notice.warn"), "broker 2 did not respond");
  assert.equal(await page.locator(".notice.good").or(page.getByText("all is well")).count(), 0);
});

pageTest("groups of all kinds are listed, and one is reset after a preview", `${home}/groups`, async (page) => {
  for (const [group, type] of Object.entries({ billing: "classic", analytics: "consumer", workers: "share", totals: "streams" })) {
    await rows(page, "Groups", group, type).waitFor();
  }
  await audit(page, "groups");
  for (const group of ["analytics", "workers", "totals"]) {
    await follow(page, group);
    await rows(page, "Members").first().waitFor();
    await page.goBack();
  }
  await follow(page, "billing");
  await sees(page.locator(".notice"), "checkout-7");
  await rows(page, "Members", "billing-1", "orders 0–2").waitFor();
  await rows(page, "Rebalances", "billing-1", "join").first().waitFor();
  await audit(page, "group");

  await menu(page, "Groups");
  await follow(page, "reporting");
  await rows(page, "Offsets").first().waitFor();
  // From 50 to the last stable offset lie 17 offsets, of which two are markers and two aborted.
  assert.deepEqual(await cells(page, "Offsets", 8), ["13", "30", "0"]);
  await press(page, "Reset offsets");
  await submit(page, { Partitions: "1" }, "Preview");
  await rows(page, "Preview", "reads 10 offsets again").waitFor();
  await audit(page, "reset");
  assert.deepEqual(await cells(page, "Offsets", 5), ["50", "10", "25"]);
  await submit(page, {}, "Reset");
  await page.locator('tr[data-key="orders/1"]').getByRole("link", { name: "0", exact: true }).waitFor();
  await press(page, "Delete group");
  await submit(page, {}, "Delete");
  await rows(page, "Groups", "billing").waitFor();
  assert.equal(await rows(page, "Groups", "reporting").count(), 0);
});

pageTest("the overview shows nodes and traffic, and shards move to a new coordinator", home, async (page) => {
  // Free space and the speed of syncs belong to the machine that runs the test.
  await page.route("**/api/health*", async (route) => {
    const json = await (await route.fetch()).json();
    json.causes = json.causes.filter((/** @type {{ kind: string }} */ cause) => !["disk_nearly_full", "disk_slow"].includes(cause.kind));
    await route.fulfill({ json });
  });
  await rows(page, "Controllers", "leader").waitFor();
  await sees(page, "The cluster is healthy.", "2 of 2");
  await page.unrouteAll({ behavior: "wait" });
  const coordinators = page.locator("section", { hasText: "Group coordinators" });
  await sees(coordinators, "4 shards");
  // The end-to-end test waits for this line.
  console.log("add a group coordinator");
  await coordinators.getByText("2 shards", { exact: true }).nth(1).waitFor();
  await page.getByRole("img", { name: /^Records since .* Written [1-9]/ }).waitFor();
  await page.getByRole("img", { name: /^Produce latency since .* Median \d/ }).waitFor();
  await audit(page, "overview");
});

pageTest("a transaction is aborted, and its records change while they are followed", `${home}/transactions`, async (page) => {
  await rows(page, "Transactions", "checkout-7", "open").waitFor();
  await audit(page, "transactions");
  await follow(page, "checkout-7");
  await rows(page, "Partitions", "orders", "blocks consumers", "67").waitFor();
  await rows(page, "Waiting groups", "billing").waitFor();
  await rows(page, "Pending offset commits", "invoicing", "12").waitFor();
  await audit(page, "transaction");

  const watcher = await page.context().newPage();
  // Its first stream fails, and it takes up the next by itself.
  await watcher.route("**/api/records/follow?*", (route) => route.abort(), { times: 1 });
  await watcher.goto(`${home}/topics/orders/records?partition=0&follow=1&markers=1`);
  await sees(record(watcher, 68), "open");
  await press(page, "Abort transaction");
  await submit(page, {}, "Abort");
  await sees(page, "The transaction was aborted.");
  await sees(record(watcher, 72), "abort marker");
  await sees(record(watcher, 68), "aborted");
  await sees(watcher, /^live$/);
  await watcher.close();
});

pageTest("after a gap, a later marker decides no earlier record", `${home}/topics`, async (page) => {
  // A real gap takes 100,000 records, so this one stream is scripted.
  const open = { partition: 0, offset: 9, timestamp: 0, marker: null, state: "open", producerId: "7", key: null, value: null, headers: [] };
  const events = [
    { type: "record", record: open },
    { type: "gap", partition: 0 },
    { type: "outcome", partition: 0, offset: 99, producerId: "7", state: "committed" },
  ];
  await page.route(
    "**/api/records/follow?*",
    (route) => route.fulfill({ body: events.map((event) => `${JSON.stringify(event)}\n`).join("") }),
    { times: 1 },
  );
  await visit(page, `${home}/topics/refunds/records?follow=1`);
  await sees(record(page, 9), "unknown");
});

pageTest("a topic is created, written to, changed, deleted and restored", `${home}/topics`, async (page) => {
  await press(page, "Create topic");
  await submit(page, { Name: "notes", Partitions: "1", Settings: "no.such.setting=1" }, "Create");
  await sees(page.locator("dialog").getByRole("alert"), "no.such.setting");
  await audit(page, "create");
  await submit(page, { Settings: "retention.ms=86400000" }, "Create");
  await follow(page, "Records");
  await sees(page, "No records yet");
  await press(page, "Produce");
  await submit(page, { Key: "greeting", Value: "grüß dich", Headers: "a=b=c" }, "Produce");
  await sees(record(page, 0), "greeting", "grüß dich", "committed");

  await follow(page, "Settings");
  await rows(page, "Settings", /^retention\.ms/, "86400000", "topic").waitFor();
  await audit(page, "settings");
  await press(page, "Change retention.ms");
  await sees(page.locator("dialog"), "permanently deleted");
  await submit(page, { Value: "7200000" }, "Change");
  await rows(page, "Settings", "retention.ms", "2 h").waitFor();

  await follow(page, "Partitions");
  await press(page, "Add partitions");
  await submit(page, { "Total partitions": "2" }, "Add partitions");
  await rows(page, "Partitions", "Partition 1").waitFor();
  await press(page, "Delete topic");
  await submit(page, { "Type the topic's name to confirm": "note" }, "Delete");
  await sees(page, "That is not the topic's name");
  await submit(page, { "Type the topic's name to confirm": "notes" }, "Delete");
  await follow(page, "Deleted");
  await rows(page, "Deleted topics", "notes").waitFor();
  await audit(page, "deleted");
  await press(page, "Restore notes");
  await submit(page, {}, "Restore");
  await sees(page, "No deleted topics");
  await visit(page, `${home}/topics/notes/records`);
  await sees(record(page, 0), "grüß dich");
});

pageTest("dead letters are replayed after a preview", `${home}/dead-letters`, async (page) => {
  await follow(page, "refunds.dlq");
  await rows(page, "Records", MARKUP).waitFor();
  await audit(page, "dead-letters");
  await follow(page, "no such customer");
  await press(page, "Replay these");
  await submit(page, { "Target topic": "refunds.dlq" }, "Preview");
  await sees(page, "2 records will not be replayed");
  await page.getByLabel("Replay even if that repeats or overwrites work").check();
  await submit(page, {}, "Preview");
  await sees(page, "This repeats or overwrites work.");
  await submit(page, {}, "Cancel");
  await press(page, "Replay these");
  await submit(page, {}, "Preview");
  await sees(page, "refunds: 2 records");
  await submit(page, {}, "Replay");
  await rows(page, "Records", "replayed").nth(1).waitFor();
  await visit(page, `${home}/topics/refunds/records`);
  await record(page, 1).waitFor();
  assert.deepEqual(await cells(page, "Records", 5), ["order-7", "order-3"]);
});

pageTest("markup in keys, headers and ids stays text", `${home}/topics/hostile/records?record=0/0`, async (page) => {
  const hasNoMarkup = async () =>
    assert.equal(await page.locator("main :is(img, script, b:not(.legend b)), dialog :is(img, script)").count(), 0);
  await sees(record(page, 0), MARKUP);
  await sees(record(page, 1), "invoiceU+202Efdp.exeU+001B[2J", "ff 00 01");
  await sees(page.locator("dialog"), "9223372036854775807");
  await sees(page.locator("dialog dt"), MARKUP);
  await sees(page.locator("dialog dd"), MARKUP);
  await hasNoMarkup();
  await page.keyboard.press("Escape");

  for (const section of ["Groups", "Transactions"]) {
    await menu(page, section);
    await follow(page, MARKUP);
    await sees(page.locator(".notice"), "onerror");
    await rows(page, section === "Groups" ? "Members" : "Waiting groups", MARKUP).waitFor();
    assert.equal(await page.locator("h1").innerText(), MARKUP);
    assert.equal(await page.title(), `${MARKUP} · Semel`);
    await hasNoMarkup();
  }
  await audit(page, "markup");
  await menu(page, "Groups");
  await follow(page, "..");
  await rows(page, "Offsets", "hostile").waitFor();
});

pageTest("what is missing or out of reach is said", `${home}/topics/missing`, async (page) => {
  await sees(page.getByRole("alert"), "Not found.");
  await audit(page, "missing");
  for (const [path, text] of Object.entries({
    "/group?id=missing": "Not found.",
    "/transaction?id=missing": "Not found.",
    "/brokers/99": "Broker 99 is not registered",
    "/nowhere": "no page at this address",
    "/storage": "No object store",
    "/acls": "ACLs are not enabled",
    "/topics?offset=999": "This page is past the end of the list",
  })) {
    await visit(page, home + path);
    await sees(page, text);
  }
  await menu(page, "Transactions");
  await rows(page, "Transactions", MARKUP).waitFor();
  await page.context().setOffline(true);
  try {
    await sees(page, "The console is not responding", "Last updated at");
    assert.equal(await rows(page, "Transactions", MARKUP).count(), 1);
  } finally {
    await page.context().setOffline(false);
  }
  await page.getByRole("alert").waitFor({ state: "detached" });
});

pageTest("the keyboard reaches everything, and a refresh keeps the focus", `${home}/topics`, async (page) => {
  await page.reload();
  const focused = () => page.evaluate(() => document.activeElement?.textContent);
  await rows(page, "Topics", "clicks").waitFor();
  await page.keyboard.press("Tab");
  assert.equal(await focused(), "Skip to content");
  for (const key of ["Enter", "Tab", "Enter"]) await page.keyboard.press(key);
  await sees(page, "Create a topic");
  await page.keyboard.press("Escape");
  assert.equal(await focused(), "Create topic");
  for (let presses = 0; presses < 20 && (await focused()) !== "Name"; presses += 1) await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await page.locator('th[aria-sort="descending"]').waitFor();
  assert.equal((await cells(page, "Topics", 1)).at(-1), "clicks");
  assert.equal(await focused(), "Name");
});
