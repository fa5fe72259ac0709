// Measures how much CPU time ten open pages cost an idle ensemble.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { newWindow } from "./browser.mjs";
import { Ensemble } from "./rig.mjs";

const SECONDS = 20;
/** The share of one core that no server may exceed, in percent. */
const TARGET = 2;
const CASES = {
  "no page": [],
  "ten overviews": Array.from({ length: 10 }, () => ""),
  "ten different pages": ["", "tree/", "sessions", "sessions/lost", "queues", "services", "traffic", "servers", "servers/1", "servers/2"],
};

/** Opens `addresses` at the first server. Returns each server's CPU use in percent of a core, and the API requests per second. */
async function measure(browser, servers, addresses) {
  const window = await newWindow(browser);
  const requests = addresses.map(() => 0);
  for (const [index, address] of addresses.entries()) {
    const page = await window.newPage();
    page.on("response", (response) => (requests[index] += response.ok() && response.url().includes("/api/") ? 1 : 0));
    await page.goto(`${servers[0].url}/console/#/${address}`);
    await page.locator("#health").waitFor();
  }
  await sleep(2000);
  requests.fill(0);
  const [began, before] = [performance.now(), servers.map((server) => server.cpu())];
  await sleep(SECONDS * 1000);
  const seconds = (performance.now() - began) / 1000;
  const percents = servers.map((server, index) => ((server.cpu() - before[index]) / seconds) * 100);
  // A browser pauses the tabs that it considers hidden, which would make the result too good.
  assert.ok(requests.every((count) => count >= SECONDS / 4), `not every page kept polling: ${requests}`);
  await window.close();
  return { percents, perSecond: requests.reduce((sum, count) => sum + count, 0) / seconds };
}

export async function measureCost(browser) {
  const ensemble = new Ensemble();
  try {
    await ensemble.start(3);
    console.log(`CPU use in % of one core over ${SECONDS} s. Server 1 serves the pages.`);
    let highest = 0;
    for (const [name, addresses] of Object.entries(CASES)) {
      const { percents, perSecond } = await measure(browser, ensemble.servers, addresses);
      console.log(`${name.padEnd(20)} ${percents.map((percent, index) => `server ${index + 1}: ${percent.toFixed(2)}`).join("  ")}  (${perSecond.toFixed(1)} requests/s)`);
      highest = Math.max(highest, ...percents);
    }
    assert.ok(highest < TARGET, `a server used ${highest.toFixed(2)} % of a core; the target is under ${TARGET} % with a release build`);
  } finally {
    ensemble.end();
  }
}
