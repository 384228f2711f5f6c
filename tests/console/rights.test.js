// A cluster with logins and ACLs. `admin` may do everything and `nobody` nothing; the topic `salaries` has one record, and the queue
// `payroll`.

import assert from "node:assert/strict";
import { audit, follow, MARKUP, pageTest, press, rows, sees, setting, submit, visit } from "./browser.js";

const home = setting("CONSOLE_URL");
const DENIED = "Permission denied.";

/**
 * @param {import("playwright-core").Page} page
 * @param {string} user
 * @param {string} [password]
 */
async function logIn(page, user, password = "pencil") {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

pageTest("a user without rights sees nothing and changes nothing", `${home}/topics/salaries/records`, async (page) => {
  await logIn(page, "nobody", "wrong");
  await page.getByRole("alert").waitFor();
  await audit(page, "login");
  await logIn(page, "nobody");
  await sees(page, "User:nobody", DENIED);
  await audit(page, "denied");
  assert.equal(await page.getByText("top secret").count(), 0);
  await follow(page, "Topics");
  await sees(page, "No topics");
  await press(page, "Create topic");
  await submit(page, { Name: "mine" }, "Create");
  await sees(page.locator("dialog"), DENIED);
  await page.keyboard.press("Escape");
  for (const [section, text] of Object.entries({
    Groups: "No groups",
    Queues: "No queues",
    Users: DENIED,
    ACLs: DENIED,
    Quotas: DENIED,
    Overview: DENIED,
  })) {
    await follow(page, section);
    await sees(page, text);
  }
  for (const path of ["/brokers/1", "/brokers/1/settings", "/queues/payroll"]) {
    await visit(page, home + path);
    await sees(page, DENIED);
  }
  // The session ends under the open page.
  await page.context().clearCookies();
  await follow(page, "Topics");
  await page.getByRole("heading", { name: "Log in" }).waitFor();
});

pageTest("an administrator manages users, ACLs and quotas, and the new user reads", `${home}/users`, async (page) => {
  await logIn(page, "admin");
  for (const Name of ["carol", MARKUP]) {
    await press(page, "Add user");
    await submit(page, { Name, Password: "pencil", "Confirm password": "pencil" }, "Save");
    await rows(page, "Users", Name).waitFor();
  }
  await audit(page, "users");
  await press(page, `Delete ${MARKUP}`);
  await submit(page, {}, "Delete");
  await rows(page, "Users", MARKUP).waitFor({ state: "detached" });

  await follow(page, "ACLs");
  for (const name of ["salaries", "bonuses"]) {
    await press(page, "Add rule");
    await submit(page, { Principal: "User:carol", "Resource name": name }, "Add");
    await rows(page, "ACLs", "User:carol", name).waitFor();
  }
  await audit(page, "acls");
  await press(page, "Remove allow User:carol read on topic bonuses");
  await submit(page, {}, "Remove");
  await rows(page, "ACLs", "bonuses").waitFor({ state: "detached" });

  await follow(page, "Quotas");
  await press(page, "Add quota");
  await submit(page, { "Applies to": "users/carol", producer_byte_rate: "2000000" }, "Save");
  await rows(page, "Quotas", "users/carol", "2 MB/s").waitFor();
  await audit(page, "quotas");
  await press(page, "Remove users/carol");
  await submit(page, {}, "Remove");
  await sees(page, "No quotas");

  await press(page, "Log out");
  await logIn(page, "carol");
  await follow(page, "Topics");
  await follow(page, "salaries");
  await follow(page, "Records");
  await rows(page, "Records", "top secret").waitFor();
});

pageTest("a read-only console offers no change", `${setting("READ_ONLY_URL")}/topics/salaries/records`, async (page) => {
  await logIn(page, "admin");
  await sees(page, "Read-only", "top secret");
  assert.deepEqual(await page.locator(".heading button").allInnerTexts(), ["Follow live", "Export"]);
  await follow(page, "Users");
  await rows(page, "Users", "nobody").waitFor();
  assert.equal(await page.locator("main button").count(), 0);
});
