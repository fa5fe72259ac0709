// Runs the named test files, or all of them. See README.md.

import { readdirSync } from "node:fs";
import { parseArgs } from "node:util";

import { launch, step } from "./browser.mjs";
import { measureCost } from "./cost.mjs";

const SUFFIX = ".test.mjs";

const { values, positionals } = parseArgs({ options: { screenshots: { type: "boolean" }, cost: { type: "boolean" } }, allowPositionals: true });
const all = readdirSync(import.meta.dirname).filter((file) => file.endsWith(SUFFIX)).map((file) => file.slice(0, -SUFFIX.length));
const unknown = positionals.find((name) => !all.includes(name));
if (unknown) throw new Error(`there is no test named ${unknown}; choose from ${all.join(", ")}`);

const browser = await launch();
try {
  if (values.cost) await measureCost(browser);
  for (const name of positionals.length > 0 || values.cost ? positionals : all) {
    const { test, screenshots } = await import(`./${name}${SUFFIX}`);
    if (values.screenshots) {
      await screenshots?.(browser);
    } else {
      await test(browser);
      step(`${name}: passed`);
    }
  }
} finally {
  await browser.close();
}
