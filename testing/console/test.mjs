// The console in a real browser, with an ensemble under load. See README.md.

import assert from "node:assert/strict";
import { accessSync, constants, mkdirSync, readFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { chromium } from "playwright-core";

import { checkCorral } from "./corral.mjs";
import { Ensemble, LOGIN, MARKUP, PATIENCE, fill, until } from "./rig.mjs";

const MANY = Number(process.env.ZABRA_CONSOLE_CHILDREN ?? 100_000);
const SHOTS = process.env.ZABRA_CONSOLE_SHOTS;

function onPath(name) {
  for (const folder of (process.env.PATH ?? "").split(delimiter)) {
    try {
      accessSync(join(folder, name), constants.X_OK);
      return join(folder, name);
    } catch {
      // It is in another one.
    }
  }
  return null;
}

const began = Date.now();
const step = (text) => console.log(`${((Date.now() - began) / 1000).toFixed(1).padStart(5)} s  ${text}`);

/** A tab that reports whatever its page complains of: refused scripts and styles, failed requests, exceptions. */
async function tab(browser, options) {
  const context = await browser.newContext(options);
  const page = await context.newPage();
  page.setDefaultTimeout(PATIENCE);
  page.complaints = [];
  page.on("pageerror", (error) => page.complaints.push(error.stack ?? error.message));
  page.on("console", (message) => {
    if (message.type() === "error" && !/status of 4\d\d|ERR_CONNECTION|ERR_EMPTY/.test(message.text())) page.complaints.push(message.text());
  });
  page.on("dialog", (dialog) => {
    page.complaints.push(`a script of a node ran: ${dialog.message()}`);
    dialog.dismiss();
  });
  return page;
}

async function shot(page, name) {
  if (SHOTS) await page.screenshot({ path: join(SHOTS, `${name}.png`), fullPage: true });
}

const sees = (page, text) => page.getByText(text).first().waitFor({ timeout: PATIENCE });

/** Waits until the overview finds nothing wrong but, perhaps, that the disk of this machine is nearly full. */
const isWell = (page) => until("all is well", async () => {
  const said = await page.locator(".well, .problems li").allTextContents();
  assert.deepEqual(said.filter((text) => !/Healthy:|The disk that holds/.test(text)), []);
  return said.length > 0;
});

/** Goes to a node, and waits until the buttons are those of that node. */
async function openNode(page, server, path) {
  await page.goto(`${server.url}/console/#/tree${path}`);
  await page.locator(".detail").getByRole("heading", { name: path.split("/").at(-1) || "Root node", exact: true }).waitFor();
}

async function guards(server) {
  const refused = async (headers, method = "GET", path = "server") => (await server.ask(method, path, null, headers)).status;
  assert.equal(await refused({ Origin: "http://example.com" }), 403);
  assert.equal(await refused({ "X-Forwarded-For": "10.0.0.1" }), 401);
  assert.equal(await refused({ "X-Forwarded-For": "10.0.0.1", Authorization: LOGIN }), 403);
  assert.equal(await refused({}, "DELETE", "node?path=/app"), 401);
  assert.equal((await server.ask("PUT", "node", { path: "/app/counter", data: "1", version: 7 }, { Authorization: LOGIN })).body.code, "BadVersion");
  assert.equal((await server.ask("PUT", "node", { path: "/app/private", data: "1", version: 0 }, { Authorization: LOGIN })).body.code, "NoAuth");
}

async function overview(page, ensemble, server) {
  await page.goto(`${server.url}/console/`);
  await isWell(page);
  await page.locator(".plot").nth(7).waitFor();
  await sees(page, /This server (is the leader of epoch|follows server)/);
  const layout = () => page.evaluate(() => ({
    verdict: document.querySelector("[data-key=verdict]").textContent.replace(/\d/g, ""),
    top: document.querySelector(".plots").getBoundingClientRect().top,
  }));
  // A server that answers late is a problem for a moment, and the words for that may move the rest.
  const { before, after } = await until("two rounds of figures with one verdict", async () => {
    const before = await layout();
    for (let round = 0; round < 2; round += 1) await page.waitForResponse(/ensemble/);
    const after = await layout();
    return before.verdict === after.verdict && { before, after };
  });
  assert.equal(after.top, before.top, "figures that change must not move what is below");
  await shot(page, "overview");
  const leader = await ensemble.leader();
  const elections = () => page.locator(".timeline .looking").count();
  const earlier = await elections();
  await leader.kill();
  step(`killed the leader, server ${leader.id}, with the page open at server ${server.id}`);
  await sees(page, new RegExp(`Server ${leader.id} .* is not responding`));
  await until("another leads", async () => (await server.get("ensemble")).members.some((member) => member.role === "leader"));
  await page.locator(".role.leader").first().waitFor();
  await until("the election is on the time line", async () => (await elections()) > earlier);
  await shot(page, "leader-killed");
  leader.start();
  await isWell(page);
  // What a page still waits for when it is left does not come back on the next one.
  await page.route("**/api/v1/ensemble", async (route) => {
    await sleep(500);
    await route.continue().catch(() => {});
  });
  await page.reload();
  await sleep(200);
  await page.getByRole("link", { name: "Locks" }).click();
  await sees(page, "/locks/orders");
  await sleep(800);
  assert.equal(await page.locator(".plot").count(), 0, "the overview was drawn over another page");
  await page.unroute("**/api/v1/ensemble");
}

async function tree(page, server) {
  await page.goto(`${server.url}/console/#/tree/app`);
  await page.getByText(MARKUP, { exact: true }).waitFor();
  assert.equal(await page.locator("main img, main script").count(), 0, "markup must stay text");
  await page.getByText(MARKUP, { exact: true }).click();
  await sees(page, `<script>alert(2)</script>${MARKUP}`);
  await page.getByRole("link", { name: "app", exact: true }).click();
  await page.getByText("%2e% #?&é 漢字").click();
  await sees(page, "a name with everything in it");
  for (const [name, text] of [["long", "as an integer: 1767278445059"], ["since", "as a timestamp:"], ["settings", "12345678901234567890"]]) {
    await page.goto(`${server.url}/console/#/tree/app/${name}`);
    await sees(page, text);
  }
  await shot(page, "tree-json");
  await page.goto(`${server.url}/console/#/tree/many`);
  await sees(page, `${new Intl.NumberFormat("en").format(MANY)} children`);
  assert.ok(await page.locator(".rows li").count() <= 200, "only some of many children are loaded");
  const last = `child-${String(MANY - 1).padStart(6, "0")}`;
  await page.getByPlaceholder("Name prefix").fill(last.slice(0, -1));
  await until("ten names begin so", async () => (await page.locator(".children li").count()) === 10);
  await sees(page, last);
  await shot(page, "many-children");
  await openNode(page, server, "/");
  await page.getByPlaceholder("Search node names").fill(last.toUpperCase());
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: `/many/${last}` }).waitFor();
  step("searched the whole tree");
}

async function edit(page, ensemble, server) {
  await page.goto(`${server.url}/console/#/tree/app/readme`);
  await page.getByRole("button", { name: "Log in" }).click();
  await page.getByLabel("User").fill("ann");
  await page.getByLabel("Password").fill("secret");
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "ann (unverified)" }).waitFor();
  await page.getByRole("button", { name: "Edit" }).click();
  const area = page.getByRole("textbox", { name: "Data" });
  await page.getByRole("button", { name: "Review" }).click();
  await sees(page, "No changes.");
  await page.getByRole("button", { name: "Back to the editor" }).click();
  await area.fill((await area.inputValue()).replace("second", "2nd"));
  await page.getByRole("button", { name: "Review" }).click();
  await sees(page, "- the second");
  await sees(page, "+ the 2nd");
  await shot(page, "edit");
  // Somebody else is quicker.
  await server.change("PUT", "node", { path: "/app/readme", data: "another text\n", version: 0 });
  await page.getByRole("button", { name: "Write" }).click();
  await sees(page, "Another client wrote version 1 while you were editing");
  await sees(page, "- another text");
  await page.getByRole("button", { name: "Overwrite" }).click();
  await page.locator("dialog").waitFor({ state: "hidden" });
  const { data, stat } = await server.get("node?path=/app/readme");
  assert.deepEqual([data, stat.version], ["The first line\nthe 2nd\nthe third\n", 2]);
  await openNode(page, server, "/app");
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Export" }).click();
  const file = await (await download).path();
  await sees(page, "9 nodes saved in app.json");
  await sees(page, "Skipped 1 node that you do not have permission to read");
  await page.keyboard.press("Escape");
  const shell = ensemble.run(["shell", "-s", server.address, "import", file, "/shell"]);
  assert.equal(await new Promise((tell) => shell.once("exit", tell)), 0, "the shell reads what the page exports");
  assert.equal((await server.get("node?path=/shell/readme")).data, "The first line\nthe 2nd\nthe third\n");
  await page.getByRole("button", { name: "Import" }).click();
  await page.getByLabel("Export file").setInputFiles(file);
  await until("the path in the file is suggested", async () => await page.getByLabel("Import as").inputValue() === "/app");
  await page.getByRole("button", { name: "Review" }).click();
  await sees(page, "This will create 0 nodes, replace 0 and keep 9 unchanged.");
  await page.getByLabel("Import as").fill("/missing/copy");
  await page.getByRole("button", { name: "Review" }).click();
  await sees(page, "The parent /missing does not exist.");
  await page.getByLabel("Import as").fill("/copy");
  await page.getByRole("button", { name: "Review" }).click();
  await sees(page, "This will create 9 nodes");
  await shot(page, "import");
  assert.equal((await server.ask("GET", "node?path=/copy")).status, 404, "the preview writes nothing");
  await page.getByRole("dialog").getByRole("button", { name: "Import" }).click();
  await sees(page, "9 nodes created");
  await page.keyboard.press("Escape");
  const copied = await server.get(`node?path=${encodeURIComponent(`/copy/${MARKUP}`)}`);
  assert.equal(copied.data, `<script>alert(2)</script>${MARKUP}`);
  await openNode(page, server, "/copy");
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByLabel("Node name").fill("copy");
  await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
  await sees(page, "There is no node /copy.");
}

/** Uploads and downloads, imports that are out of the ordinary, a new node with its list, and the keys. Somebody is logged in. */
async function files(page, server) {
  const dialog = page.getByRole("dialog");
  const press = (place, name) => place.getByRole("button", { name, exact: true }).click();
  const choose = (content) => dialog.locator("[type=file]").setInputFiles({ name: "chosen", mimeType: "text/plain", buffer: Buffer.from(content) });
  await openNode(page, server, "/app/bytes");
  await press(page, "Replace");
  await choose([0xff, 0, 0xfe]);
  await press(dialog, "Review");
  await press(dialog, "Write");
  await sees(page, "ff 00 fe");
  const download = page.waitForEvent("download");
  await press(page, "Download");
  assert.deepEqual([...readFileSync(await (await download).path())], [0xff, 0, 0xfe]);

  await press(page, "Import");
  await choose("null");
  await sees(page, "chosen is not a valid export file");
  // An export of the root, with two nodes that do not fit into one transaction.
  const nodes = [{ path: "/" }, { path: "/a", data: "a".repeat(250_000) }, { path: "/b", data: "b".repeat(900_000) }];
  await choose(JSON.stringify({ format: "zabra-export", version: 1, path: "/", nodes }));
  await page.getByLabel("Import as").fill("/whole");
  await press(dialog, "Review");
  await press(dialog, "Import");
  await sees(page, "3 nodes created");
  await page.keyboard.press("Escape");

  await openNode(page, server, "/whole");
  await press(page, "New child");
  await dialog.getByLabel("Name").fill("new");
  await press(dialog, "Create");
  await sees(page, "3 children");
  await press(page, "Change ACL");
  await dialog.getByLabel("Access control list").fill("world:anyone:r");
  await press(dialog, "Save");
  await sees(page, "Your permissions on this node: read.");
  await page.keyboard.press("ArrowLeft");
  await page.getByRole("heading", { name: "Root node" }).waitFor();
  await page.keyboard.press("4");
  await sees(page, "/locks/orders");
}

async function others(page, server) {
  await page.goto(`${server.url}/console/#/queues`);
  await sees(page, "/locks/orders");
  await sees(page, "wait queue of the semaphore /pool");
  assert.equal(await page.locator(".queue .holds").count(), 3, "one holds the lock, one a lease, one leads");
  await shot(page, "locks");
  await page.goto(`${server.url}/console/#/services`);
  await sees(page, "10.0.0.7:8080");
  await sees(page, "open barrier");
  await shot(page, "services");
  await page.goto(`${server.url}/console/#/sessions`);
  await page.locator("[data-row]").first().waitFor();
  await sees(page, "closed its connection without ending the session");
  await shot(page, "sessions");
  await page.locator("table a").first().click();
  await sees(page, "Last seen");
  await page.goto(`${server.url}/console/#/traffic`);
  for (const table of ["clients", "parent nodes"]) await page.locator(`table[data-key="Busiest ${table}"] a`).first().waitFor();
  await shot(page, "traffic");
}

/** Each page as somebody sees it who has a telephone, at night. */
async function narrow(browser, server) {
  const page = await tab(browser, { viewport: { width: 400, height: 800 }, colorScheme: "dark" });
  const pages = {
    "": "Recent activity", "tree/app/settings": "colours", sessions: "Lost connections", queues: "/locks/orders", services: "10.0.0.7:8080",
    traffic: "Busiest parent nodes",
  };
  for (const [name, text] of Object.entries(pages)) {
    await page.goto(`${server.url}/console/#/${name}`);
    await sees(page, text);
    await shot(page, `narrow-${name.split("/")[0] || "overview"}`);
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    assert.ok(width <= 400, `${name || "overview"} is ${width} pixels wide on a screen of 400`);
  }
  assert.deepEqual(page.complaints, []);
  await page.context().close();
}

/** What ten open pages cost a server that has nothing else to do. */
async function cost(browser, server) {
  // Tabs of one window: windows of their own take the browser much longer to open.
  const context = await browser.newContext();
  context.setDefaultTimeout(PATIENCE);
  const pages = await Promise.all(Array.from({ length: 10 }, () => context.newPage()));
  await Promise.all(pages.map((page) => page.goto(`${server.url}/console/`)));
  await Promise.all(pages.map((page) => sees(page, "Servers")));
  await sleep(1000);
  const [time, cpu] = [Date.now(), server.cpu()];
  await sleep(4000);
  const share = ((server.cpu() - cpu) / (Date.now() - time)) * 100_000;
  step(`ten open pages take ${share.toFixed(1)} % of a processor`);
  await context.close();
}

async function run() {
  const program = process.env.CHROMIUM ?? onPath("chromium") ?? onPath("google-chrome");
  if (!program) throw new Error("there is no chromium on PATH; CHROMIUM can name one");
  if (SHOTS) mkdirSync(SHOTS, { recursive: true });
  const ensemble = new Ensemble();
  let browser;
  try {
    await ensemble.start(3);
    const leader = await ensemble.leader();
    const server = ensemble.servers.find((each) => each !== leader);
    await fill(leader, MANY);
    step(`three servers, ${MANY} children`);
    await guards(leader);
    assert.match(await until("all answer in time", () => ensemble.tells("status", leader.url)), / leader\n/);
    for (const [index, name] of ["anna", "ben", "<i>carl</i>"].entries()) {
      ensemble.client(server, `create -e -s /locks/orders/lock- ${name}`, `create -e -s /election/latch- ${name}`);
      await until("one more is in line", async () => (await server.get("node?path=/election")).stat.numChildren === index + 1);
    }
    const instance = JSON.stringify({ name: "shop", id: "one", address: "10.0.0.7", port: 8080 });
    const member = "01234567-89ab-cdef-0123-456789abcdef";
    ensemble.client(server, `create -e /services/shop/one '${instance}'`, `create -e /barrier/${member} 10.0.0.8`);
    await until("it is registered", () => server.get("node?path=/services/shop/one"));
    // A semaphore of kazoo's that is taken, and somebody who waits for it.
    const lease = member.replaceAll("-", "");
    ensemble.client(server, "create /pool", "create /pool-__lock__", `create -e /pool/${lease}`, `create -e -s /pool-__lock__/${lease}__lock__`);
    const lost = ensemble.client(server, "create -e /lost");
    await until("its node is there", async () => (await server.get("node?path=/lost")).stat);
    lost.kill("SIGKILL");
    const load = () => ensemble.run(["bench", "run", server.address, "--op", "mix", "--load", "4x1", "--rate", "300", "--warm-up", "0", "--seconds", "600"]);
    let loaded = load();
    browser = await chromium.launch({
      executablePath: program,
      args: ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
    });
    const page = await tab(browser, { viewport: { width: 1280, height: 900 }, acceptDownloads: true });
    for (const [name, check] of [["overview", () => overview(page, ensemble, server)], ["tree", () => tree(page, server)],
      ["changes", () => edit(page, ensemble, server)], ["files and keys", () => files(page, server)],
      ["locks, sessions, traffic", () => others(page, server)], ["narrow and dark", () => narrow(browser, server)]]) {
      try {
        await check();
      } catch (error) {
        await shot(page, "failed");
        throw error;
      }
      assert.deepEqual(page.complaints, [], name);
      step(name);
      // The generator ends with its connections, when their server has no leader.
      if (name === "overview") {
        loaded.kill();
        loaded = load();
      }
    }
    loaded.kill();
    await page.context().close();
    await cost(browser, server);
    ensemble.end();
    await checkCorral(browser, { tab, shot, sees, step });
  } finally {
    await browser?.close();
    ensemble.end();
  }
}

await run();
