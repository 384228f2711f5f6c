// The queue `billing` has the dead jobs 0 to 3, the delayed job 4, the running job 5, and 60 more records. `mail` has had no worker.

import assert from "node:assert/strict";
import { audit, follow, MARKUP, pageTest, press, rows, sees, setting, submit, visit } from "./browser.js";

const home = setting("CONSOLE_URL");

pageTest("queues show their counts, findings, jobs and policy", `${home}/queues`, async (page) => {
  await rows(page, "Queues", "mail").waitFor();
  const counts = await rows(page, "Queues", "billing").locator("td.number").allInnerTexts();
  assert.deepEqual(counts.slice(0, 4), ["60", "1", "1", "4"]);
  await audit(page, "queues");
  await follow(page, "billing");
  await sees(page, "has 4 dead jobs", /1 of 20 attempts, and is retried in \d min/, "1 s to 5 min");
  await rows(page, "Jobs", "orders/0/4", "delayed", "Next attempt", "ConnectionError: the database is down").waitFor();
  await rows(page, "Jobs", "orders/0/3", MARKUP).waitFor();
  await audit(page, "queue");
  await press(page, "Job orders/0/0");
  await page.reload();
  await sees(page.locator("dialog"), "in bill", '"order"');
  await audit(page, "job");
  await page.keyboard.press("Escape");

  await follow(page, "Topics");
  await rows(page, "Topics", "orders").waitFor();
  assert.equal(await rows(page, "Topics", "__queue").count(), 0);
  await page.getByLabel("Internal topics").check();
  await rows(page, "Topics", "__queue.billing", "internal").waitFor();
  await visit(page, `${home}/topics/orders`);
  await press(page, "Delete topic");
  await sees(page.locator("dialog"), "The queue billing reads this topic, and its unread jobs will be lost.");
  await visit(page, `${home}/queues/absent`);
  await sees(page, "Not found.");
  assert.equal(await page.getByRole("alert").count(), 1);
});

pageTest("a read-only console offers no action on dead jobs", `${setting("READ_ONLY_URL")}/queues/billing?state=dead`, async (page) => {
  await rows(page, "Jobs", "orders/0/3").waitFor();
  await sees(page, "1 s to 5 min");
  assert.equal(
    await page
      .getByRole("button", { name: /Redrive|Discard/ })
      .or(page.getByRole("checkbox"))
      .count(),
    0,
  );
});

pageTest("dead jobs are redriven and discarded, after a confirmation", `${home}/queues/billing`, async (page) => {
  await page.getByLabel("State").selectOption("Dead");
  await rows(page, "Jobs", "delayed").waitFor({ state: "detached" });
  for (const [offset, verb, done] of /** @type {const} */ ([
    [0, "Redrive", "Redrove 1 job."],
    [1, "Discard", "Discarded 1 job."],
  ])) {
    await page.getByLabel(`Select orders/0/${offset}`).check();
    if (offset === 0) await audit(page, "dead-jobs");
    await press(page, `${verb} selected`);
    await sees(page.locator("dialog"), `${verb} 1 dead job?`);
    await submit(page, {}, verb);
    await sees(page, done);
    await rows(page, "Jobs", `orders/0/${offset}`).waitFor({ state: "detached" });
  }
  await press(page, "Discard all dead jobs");
  await submit(page, {}, "Cancel");
  await press(page, "Redrive all dead jobs");
  await submit(page, {}, "Redrive");
  await sees(page, "Redrove 2 jobs.", "No dead jobs");
  await page.getByLabel("State").selectOption("Ready");
  await rows(page, "Jobs", "orders/0/0", "ready").waitFor();
  assert.equal(await rows(page, "Jobs", /orders\/0\/1(?!\d)/).count(), 0);
});
