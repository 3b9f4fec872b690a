// Arguments: Chromium's path, and a folder. Standard input: a JSON list of {name, panels, from, to}, one for each PNG.
import { readFileSync } from "node:fs";
import { buildSync } from "esbuild";
import { chromium } from "playwright-core";

const [executablePath, folder] = process.argv.slice(2);
const define = { "process.env.NODE_ENV": '"production"', "process.env": "{}", global: "window" };
const loader = { ".ttf": "empty" };
buildSync({ entryPoints: ["page.jsx"], bundle: true, jsx: "automatic", outdir: "out", define, loader });

const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic", "--disable-lcd-text"] });
const page = await browser.newPage({ locale: "en-US" });
page.on("pageerror", (error) => {
  throw error;
});
await page.goto(`file://${process.cwd()}/package.json`); // Grafana needs an origin that has a local storage
await page.setContent("<!doctype html><body>");
await page.addStyleTag({ path: "out/page.css" });
await page.addScriptTag({ path: "out/page.js" });
for (const picture of JSON.parse(readFileSync(0, "utf8"))) {
  const rows = Math.max(...picture.panels.map(({ gridPos }) => gridPos.y + gridPos.h));
  await page.setViewportSize({ width: 1280, height: 38 * rows + 8 });
  await page.evaluate((given) => window.show(given), picture);
  await page.waitForTimeout(1500); // a graph is drawn after its legend was measured
  await page.screenshot({ path: `${folder}/${picture.name}.png` });
}
await browser.close();
