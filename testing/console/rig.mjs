// An ensemble with admin servers, and what is put into it.

import { spawn, spawnSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

export const ROOT = resolve(import.meta.dirname, "../..");
const ZABRA = process.env.ZABRA_BIN ?? join(ROOT, "target/release/zabra");
export const LOGIN = "digest ann:secret";
/** Below those that systems give to outgoing connections, so that they are free again when a server comes back. */
const PORTS = (process.env.ZABRA_TEST_PORTS ?? "10000-32000").split("-").map(Number);

/** Milliseconds that anything is waited for: far beyond what a busy machine needs. */
export const PATIENCE = Number(process.env.ZABRA_CONSOLE_TIMEOUT ?? 180) * 1000;

/** Asks on a connection of its own: a server may close a kept one just when it is used again. */
export const fetchOnce = (url, options) => fetch(url, { ...options, headers: { ...options?.headers, Connection: "close" } });

/** Removes a folder in which programs that were just killed may still write. */
export const removeFolder = (path) => rmSync(path, { recursive: true, force: true, maxRetries: 20 });

/** Reserves a port until this process exits by binding the UDP port of the same number, as testkit's `free_port` does. */
const claim = (port) => new Promise((tell) => {
  const socket = createSocket("udp4").unref();
  socket.once("error", () => socket.close(() => tell(false))).bind(port, "127.0.0.1", () => tell(true));
});

const isFree = (port) => new Promise((tell) => {
  const server = createServer().once("error", () => tell(false)).listen(port, "127.0.0.1", () => server.close(() => tell(true)));
});

/** A port that nobody uses; the first of several in a row, if so many are wanted. */
export async function freePort(wanted = 1) {
  for (;;) {
    const port = PORTS[0] + Math.floor(Math.random() * (PORTS[1] - PORTS[0] - wanted));
    const row = Array.from({ length: wanted }, (_, more) => port + more);
    if ((await Promise.all(row.map(async (each) => (await claim(each)) && isFree(each)))).includes(false)) continue;
    return port;
  }
}

/** Waits until `look` says something that counts, and returns that. */
export async function until(what, look) {
  const end = Date.now() + PATIENCE;
  let last;
  while (Date.now() < end) {
    try {
      const found = await look();
      if (found) return found;
    } catch (error) {
      last = error;
    }
    await sleep(200);
  }
  throw new Error(`waited in vain: ${what}${last ? ` (${last.message})` : ""}`);
}

export class Server {
  constructor(home, id, ports) {
    Object.assign(this, { home, id, ...ports });
    this.url = `http://127.0.0.1:${this.admin}`;
    this.address = `127.0.0.1:${this.clients}`;
  }

  start() {
    const log = openSync(join(this.home, "log"), "a");
    this.process = spawn(ZABRA, ["server", join(this.home, "zoo.cfg")], { stdio: ["ignore", log, log] });
  }

  async kill() {
    const ended = new Promise((tell) => this.process.once("exit", tell));
    this.process.kill("SIGKILL");
    await ended;
  }

  /** Seconds of processor time so far. */
  cpu() {
    const fields = readFileSync(`/proc/${this.process.pid}/stat`, "utf8").split(") ").at(-1).split(" ");
    return (Number(fields[11]) + Number(fields[12])) / 100;
  }

  async ask(method, path, body, headers = {}) {
    const response = await fetchOnce(`${this.url}/api/v1/${path}`, { method, headers, body: body && JSON.stringify(body) });
    return { status: response.status, body: await response.json() };
  }

  async get(path) {
    const { status, body } = await this.ask("GET", path);
    if (status !== 200) throw new Error(`${path}: ${body.error}`);
    return body;
  }

  async change(method, path, body, headers = { Authorization: LOGIN }) {
    const answer = await until("a session for the console", async () => {
      const given = await this.ask(method, path, body, headers).catch((error) => ({ body: { error } }));
      // A busy server may be late with it, and has written nothing then.
      return !String(given.body.error).includes("cannot open a session") && given;
    });
    if (answer.status !== 200) throw new Error(`${method} ${path}: ${answer.body.error}`);
    return answer.body;
  }
}

export class Ensemble {
  constructor() {
    this.home = mkdtempSync(join(tmpdir(), "zabra-console-"));
    this.children = [];
  }

  /** Starts `size` servers. `settings` are additional lines of their configuration. */
  async start(size, settings = []) {
    const ports = [];
    for (let id = 1; id <= size; id += 1) {
      ports.push({ clients: await freePort(), quorum: await freePort(), election: await freePort(), admin: await freePort() });
    }
    const members = ports.map((port, index) =>
      `server.${index + 1}=127.0.0.1:${port.quorum}:${port.election}:participant;127.0.0.1:${port.clients}`);
    this.servers = ports.map((port, index) => {
      const home = join(this.home, String(index + 1));
      mkdirSync(join(home, "data"), { recursive: true });
      writeFileSync(join(home, "data/myid"), `${index + 1}\n`);
      writeFileSync(join(home, "zoo.cfg"), [
        // A busy machine must not cost a leader or a session, nor count as a slow disk.
        "tickTime=1000", "initLimit=60", "syncLimit=60", "minSessionTimeout=120000", "maxSessionTimeout=120000", `fsync.warningthresholdms=${PATIENCE}`,
        `dataDir=${home}/data`, "admin.serverAddress=127.0.0.1", `admin.serverPort=${port.admin}`,
        "autopurge.purgeInterval=0", "4lw.commands.whitelist=srvr,mntr", ...members, ...settings, "",
      ].join("\n"));
      return new Server(home, index + 1, port);
    });
    this.servers.forEach((server) => server.start());
    await until("all serve", () => Promise.all(this.servers.map(async (server) => (await server.get("server")).serves || Promise.reject(new Error("not yet")))));
  }

  leader() {
    return until("a server leads", async () => {
      for (const server of this.servers) if ((await server.get("server")).role === "leader") return server;
      return null;
    });
  }

  /** Another program that ends with the test. */
  run(arguments_, stdio = "ignore") {
    const child = spawn(ZABRA, arguments_, { stdio: ["pipe", stdio, "ignore"], cwd: this.home });
    this.children.push(child);
    return child;
  }

  /** What a program says that ends well. */
  tells(...arguments_) {
    const { status, stdout, stderr } = spawnSync(ZABRA, arguments_, { cwd: this.home, encoding: "utf8" });
    if (status !== 0) throw new Error(`zabra ${arguments_.join(" ")}: ${stderr}`);
    return stdout;
  }

  /** A client that does as it is told, and stays. */
  client(server, ...commands) {
    const shell = this.run(["shell", "-s", server.address]);
    shell.stdin.write(`${commands.join("\n")}\n`);
    return shell;
  }

  /** Prints each server's state and the end of its log, without the audit records, to explain a failed test. */
  report() {
    for (const { id, home, process: { exitCode, signalCode } } of this.servers ?? []) {
      const lines = readFileSync(join(home, "log"), "utf8").split("\n").filter((line) => !line.includes("\toperation="));
      console.error(`server ${id} (${signalCode ?? exitCode ?? "running"}):\n${lines.slice(-12).join("\n")}`);
    }
  }

  end() {
    for (const child of [...this.children, ...(this.servers ?? []).map((server) => server.process)]) child?.kill("SIGKILL");
    removeFolder(this.home);
  }
}

const node = (path, data, more) => ({ path, ...(typeof data === "string" ? { data } : { dataBase64: Buffer.from(data).toString("base64") }), ...more });

export const MARKUP = "<img src=x onerror=alert(1)><b>bold";

/** Nodes of every kind: markup, JSON, numbers, bytes, and very many. */
export async function fill(server, many) {
  const place = (nodes) => server.change("POST", "import", { nodes });
  // With a number that is too long for JavaScript.
  const settings = '{"name":"shop","colours":["red","green"],"limits":{"carts":12345678901234567890,"empty":{}},"open":true}';
  await place([
    node("/app", ""), node("/app/settings", settings), node("/app/counter", "42"), node("/app/since", "1767225600000"),
    node("/app/readme", "The first line\nthe second\nthe third\n"), node("/app/long", new Uint8Array([0, 0, 1, 155, 122, 1, 2, 3])),
    node("/app/bytes", new Uint8Array(300).map((_, index) => index)), node(`/app/${MARKUP}`, `<script>alert(2)</script>${MARKUP}`),
    node("/app/%2e% #?&é 漢字", "a name with everything in it"),
    node("/app/private", "hidden", { acl: [{ scheme: "digest", id: "bob:rgcyRpjGJ9QgYUzfPYEwYpSqt4A=", perms: "cdrwa" }, { scheme: "ip", id: "10.0.0.0/8", perms: "r" }] }),
    node("/locks", ""), node("/locks/orders", ""), node("/election", ""), node("/many", ""),
    node("/services", ""), node("/services/shop", ""), node("/barrier", ""), node("/barrier/ready", ""),
  ]);
  for (let at = 0; at < many; at += 500) {
    await place(Array.from({ length: Math.min(500, many - at) }, (_, index) => node(`/many/child-${String(at + index).padStart(6, "0")}`, "")));
  }
}
