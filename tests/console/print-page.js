// Keeps a page open in Chromium, and prints what its scripts log. Usage: node print-page.js CHROMIUM URL

import { chromium } from "playwright-core";

const [executablePath = "", url = ""] = process.argv.slice(2);
const browser = await chromium.launch({
  executablePath,
  args: ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const page = await browser.newPage();
page.on("console", (message) => console.log(message.text()));
page.on("pageerror", (error) => console.log(`uncaught ${error.message}`));
await page.goto(url);
