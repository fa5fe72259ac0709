// A small application on an ensemble, so that every page of Zabra's console has something to show.

import { until } from "./rig.mjs";

export const PASSWORD = "console-password";
export const ADMIN = { Authorization: `digest admin:${PASSWORD}` };
export const SETTINGS = [`admin.consolePassword=${PASSWORD}`, "audit.enable=true"];

const PARENTS = [
  "/config", "/config/checkout", "/config/flags", "/jobs", "/jobs/cursor", "/jobs/queue", "/locks", "/locks/orders", "/locks/invoices", "/election", "/election/scheduler",
  "/pool", "/pool-__lock__", "/services", "/services/checkout", "/services/search", "/barriers", "/barriers/rollout", "/barriers/rollout/ready",
];

/** A fixed UUID, as recipes put into the names of their znodes. */
const uuid = (number) => `${String(number).repeat(8)}-89ab-4def-8123-456789abcdef`;
const instance = (name, number) => `create -e /services/${name}/${name}-${number} '${JSON.stringify({ name, id: `${name}-${number}`, address: `10.0.0.${10 + number}`, port: 8080 })}'`;

/** Starts a shell that runs `commands`, and waits until it has run them. */
export async function startClient(ensemble, server, name, ...commands) {
  const marker = `/jobs/${encodeURIComponent(name).replace(/\W/g, "")}`;
  const shell = ensemble.client(server, ...commands, `create ${marker}`);
  // The tests close sessions and kill servers, which may end a shell.
  shell.stdin.on("error", () => {});
  await until(`${name} has started`, () => server.get(`node?path=${marker}`));
  return shell;
}

/** Makes a shell run `commands` about `perSecond` times a second, with a slow swell, until it ends. */
function repeat(shell, perSecond, ...commands) {
  const began = Date.now();
  let owed = 0;
  const timer = setInterval(() => {
    owed += (perSecond / 10) * (1 + 0.25 * Math.sin((Date.now() - began) / (5000 + 40 * perSecond)));
    if (shell.stdin.writableLength === 0) shell.stdin.write(`${commands.join("\n")}\n`.repeat(Math.floor(owed)));
    owed %= 1;
  }, 100).unref();
  shell.once("exit", () => clearInterval(timer));
}

/** Starts the application's clients: worker-N is connected to `servers[N - 1]`. `pace` multiplies their request rates. */
export async function populate(ensemble, servers, pace = 1) {
  await servers[0].change("POST", "import", { nodes: PARENTS.map((path) => ({ path, data: "" })) }, ADMIN);
  const loads = [[12, "get /config/checkout", "get /config/flags", "set /jobs/cursor 1"], [8, "ls /services/checkout", "get /config/flags"], [4, "ls /jobs/queue", "set /jobs/queue 1"]];
  for (const [index, server] of servers.entries()) {
    const name = `worker-${index + 1}`;
    const lease = uuid(index + 1).replaceAll("-", "");
    const shell = await startClient(ensemble, server, name, `addauth digest ${name}:secret`,
      `create -e -s /locks/orders/_c_${uuid(index + 1)}-lock- ${name}`, `create -e -s /election/scheduler/_c_${uuid(index + 1)}-latch- ${name}`,
      index < 2 ? `create -e /pool/${lease} ${name}` : `create -e -s /pool-__lock__/${lease}__lock__ ${name}`,
      instance("checkout", index + 1), `create -e /barriers/rollout/${uuid(index + 1)} ${name}`, "get -w /config", "ls -w /services/search");
    const [perSecond, ...commands] = loads[index];
    repeat(shell, perSecond * pace, ...commands);
  }
  await startClient(ensemble, servers[0], "billing", "addauth digest billing:secret", `create -e -s /locks/invoices/_c_${uuid(4)}-lock- billing`, instance("search", 4), "get -w /config");
  (await startClient(ensemble, servers[1], "crashed", instance("search", 5))).kill("SIGKILL");
}
