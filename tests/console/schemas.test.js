// An empty development node with its registry.

import assert from "node:assert/strict";
import { audit, follow, MARKUP, pageTest, press, rows, sees, setting, submit, visit } from "./browser.js";

const home = setting("CONSOLE_URL");
const FIELDS = [
  { name: "id", type: "long" },
  { name: "note", type: "string", doc: MARKUP },
];

/** @param {...object} added */
function order(...added) {
  return JSON.stringify({ type: "record", name: "Order", fields: [...FIELDS, ...added] }, null, 2);
}

pageTest("a schema is registered, changed and compared", `${home}/schemas`, async (page) => {
  await sees(page, "No schemas yet");
  await press(page, "Register schema");
  const buffer = Buffer.from(`\ufeff${order().replaceAll("\n", "\r\n")}`, "utf16le");
  await page.getByLabel("Schema file").setInputFiles({ name: "order.avsc", mimeType: "text/plain", buffer });
  await page.locator("textarea:valid").waitFor();
  await submit(page, { Subject: "orders-value" }, "Register");
  await sees(page, "Avro definition", "<script>alert(2)</script>");
  await press(page, "New version");
  await submit(page, { Schema: order({ name: "currency", type: "string" }) }, "Check");
  await sees(page.locator(".causes code"), "currency");
  await audit(page, "schema-check");
  await submit(page, { Schema: order({ name: "currency", type: "string", default: "EUR" }) }, "Register");
  await sees(page, "registered with id 2");
  await follow(page, "Compare versions");
  await sees(page.locator("ins"), "EUR");
  await audit(page, "schema-compare");
});

pageTest("the registry's topics are listed and counted as internal", `${home}/topics`, async (page) => {
  await sees(page, "No topics");
  assert.equal((await (await page.request.get(`${home}/api/cluster`)).json()).topics, 0);
  await page.getByLabel("Internal topics").check();
  await rows(page, "Topics", "_schemas", "internal").nth(1).waitFor();
});

pageTest("a record is written and read as JSON", `${home}/topics`, async (page) => {
  await press(page, "Create topic");
  await submit(page, { Name: "orders", Partitions: "1" }, "Create");
  await follow(page, "Records");
  await press(page, "Produce");
  await submit(page, { Value: '{"id": 1, "note": 2}' }, "Produce");
  await sees(page.getByRole("alert"), "field 'note'");
  await submit(page, { Value: `{"id": 9007199254740993, "note": ${JSON.stringify(MARKUP)}}` }, "Produce");
  await rows(page, "Records", "Avro #2", "9007199254740993").waitFor();
  await press(page, "Produce");
  await page.getByLabel("Encoding without a subject").selectOption("hex");
  await submit(page, { Value: "00 00 00 00 63 02", "Value subject": "" }, "Produce");
  await rows(page, "Records", "not decoded", "00 00 00 00 63 02").waitFor();
  await audit(page, "schema-records");
  await visit(page, `${home}/topics/orders/records?in=field&q=currency%3DEUR`);
  await sees(page, "Search incomplete: 1 found", "schema 99 is not in the registry");
  await press(page, "Offset 0 of partition 0");
  assert.match(await page.locator(".payload").innerText(), /"id": 9007199254740993,/);
  await press(page, "Value as Hex");
  await sees(page, "00 00 00 00 02");
  await follow(page, "Schema 2");
  await rows(page, "Subjects", "orders-value").waitFor();
});
