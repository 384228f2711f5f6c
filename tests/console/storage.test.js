// A development node with backups. The one record of the topic `cold` is on its way to the object store.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { audit, pageTest, rows, sees, setting } from "./browser.js";

const home = setting("CONSOLE_URL");

/** @param {string} line As it is pasted into a shell. */
function run(line) {
  return execFileSync("sh", ["-c", line.replace(/^semel/, '"$0"'), setting("SEMEL")], { encoding: "utf8" });
}

pageTest("the list has a tiered topic's size, and the user's topics come first", `${home}/topics`, async (page) => {
  await rows(page, "Topics", "cold", "0 B", /5\.\d+ kB/).waitFor();
  await sees(page, "Local size", "Tiered size");
  assert.deepEqual(await rows(page, "Topics").locator("td:first-child").allInnerTexts(), ["cold", "plain", "_tool"]);
  await audit(page, "topics-tiered");
});

pageTest("a backup has a size, and its commands work as they are shown", `${home}/storage`, async (page) => {
  // The cut after the next one began when the record was stored.
  const newest = async () => Number(await rows(page, "Cuts").locator("td").first().innerText());
  const first = await newest();
  while ((await newest()) < first + 2) await page.waitForTimeout(200);
  await sees(page.locator(".figures div", { hasText: "Backup size" }), /^5\.\d+ kB$/);
  await audit(page, "storage");
  const [cluster = "", topic = "", list = ""] = await page.locator(".command code").allInnerTexts();

  assert.match(run(list), /CUT +SIZE\n[\s\S]* [45]\.\d+ KiB\n$/);
  /** @type {{ cut: number, size_bytes: number | null }[]} */
  const cuts = JSON.parse(run(`${list} --output json`));
  assert.equal(cuts.filter((cut) => cut.size_bytes !== null).length, Math.min(cuts.length, 5));
  const planned = JSON.parse(run(`${cluster} --cut ${cuts.at(-1)?.cut} --dry-run --output json`));
  assert.equal(cuts.at(-1)?.size_bytes, planned.size_bytes);

  assert.match(run(cluster), /Restored as cluster/);
  run(topic.replace("NEW_TOPIC", "thawed").replace("TOPIC", "cold"));
  assert.equal(run("semel consume thawed --from earliest --exit-at-end"), `${"a".repeat(5000)}\n`);
});
