// Load balancers, with the health of their members.

import { actionButtons, actionMenu, confirmed, deletion, withForm } from "./actions.js";
import { choice, machineField, machineId, networkLabel, usableNetworks } from "./choices.js";
import { command, filled, first, list, ownerOf, run } from "./commands.js";
import { h } from "./dom.js";
import { openForm } from "./form.js";
import { link, ownerLabel, stateOf, toneOf } from "./labels.js";
import { actionColumn, commandList, ownerColumn } from "./lists.js";
import { listScope, newOwner } from "./scope.js";
import { createTable } from "./table.js";
import { isId, notFound, page, refresh, titled } from "./views.js";
import { card, emptyState, facts, named, pageHeader, section, status } from "./widgets.js";

/** @typedef {import("./commands.js").Parameters} Parameters */
/** @typedef {import("./commands.js").Row} Row */

const ALGORITHMS = [{ value: "roundrobin", label: "Round robin" }, { value: "leastconn", label: "Fewest connections" }, { value: "source", label: "By client address" }];
const PROTOCOLS = [{ value: "tcp", label: "TCP" }, { value: "tcp-proxy", label: "TCP with the PROXY protocol" }, { value: "udp", label: "UDP" }];
const BACK = { href: "#/balancers", title: "Load balancers" };

/** @param {{value: string, label: string}[]} choices @param {string} value */
const labelOf = (choices, value) => choices.find((each) => each.value === value)?.label ?? value;

/** @param {Row} balancer */
const withMembers = async (balancer) => ({ ...balancer, members: await list("listLoadBalancerRuleInstances", { id: balancer.id }) });

/** @param {Row[]} members */
function health(members) {
  const up = members.filter((member) => member.corralstate === "up").length;
  if (members.length === 0) return status("No members", "neutral");
  return status(`${up} of ${members.length} up`, up === members.length ? "good" : up > 0 ? "warn" : "bad");
}

/** Releases the address again if it was acquired for a load balancer that cannot be created. @param {Row} values @param {Parameters} owner */
async function create({ place, ...values }, owner) {
  const [kind, id] = place.split(":");
  const publicipid = kind === "address" ? id : (await run("associateIpAddress", { networkid: id, ...owner })).ipaddress.id;
  let answer;
  try {
    answer = await command("createLoadBalancerRule", filled({ ...values, publicipid, privateport: values.privateport || values.publicport }));
  } catch (error) {
    if (kind === "network") await run("disassociateIpAddress", { id: publicipid });
    throw error;
  }
  location.hash = `#/balancers/${answer.id}`;
  refresh();
  return `Created ${values.name}`;
}

/** @type {import("./actions.js").Action} */
const newBalancer = {
  label: "New load balancer", icon: "plus", primary: true, command: "createLoadBalancerRule",
  run: async () => {
    const { parameters: owner, text } = newOwner();
    const [networks, addresses] = await Promise.all([usableNetworks(owner), list("listPublicIpAddresses", { ...owner, isstaticnat: false })]);
    const places = [
      ...networks.map((network) => ({ value: `network:${network.id}`, label: `A new address for ${networkLabel(network)}` })),
      ...addresses.map((address) => ({ value: `address:${address.id}`, label: `${address.ipaddress} in ${address.associatednetworkname}` })),
    ];
    return openForm({
      title: "New load balancer", text, submit: "Create", run: (values) => create(values, owner),
      fields: [
        { name: "name", label: "Name", required: true },
        choice("place", "Public address", places, "There is no network."),
        { name: "publicport", label: "Public port", type: "number", min: 1, max: 65535, value: "80", required: true, half: true },
        { name: "privateport", label: "Port on the members", type: "number", min: 1, max: 65535, placeholder: "The public port", half: true },
        { name: "protocol", label: "Protocol", type: "select", options: PROTOCOLS, half: true },
        { name: "algorithm", label: "Algorithm", type: "select", options: ALGORITHMS, half: true },
        { name: "cidrlist", label: "Allowed clients", placeholder: "Everyone", hint: "Address ranges in CIDR notation, separated by commas." },
      ],
    });
  },
};

/** @param {Row} balancer @returns {import("./actions.js").Actions} */
const balancerActions = (balancer) => [
  withForm({
    label: "Edit", icon: "edit", command: "updateLoadBalancerRule", parameters: { id: balancer.id }, title: `Edit ${balancer.name}`, submit: "Save", done: `Saved ${balancer.name}`,
    fields: [
      { name: "name", label: "Name", value: balancer.name, required: true },
      { name: "algorithm", label: "Algorithm", type: "select", options: ALGORITHMS, value: balancer.algorithm },
    ],
  }),
  deletion("deleteLoadBalancerRule", balancer, "Open connections break. The public address stays allocated until you release it.", { next: BACK.href }),
];

function balancerList() {
  const memberLink = (/** @type {Row} */ vm) => h("li", { key: vm.id },
    h("a", { href: `#/machines/${vm.id}`, "data-tone": toneOf(vm.corralstate), title: `${vm.name}: ${vm.corralstate}` }, vm.name));
  const all = commandList({
    label: "Load balancers",
    command: "listLoadBalancerRules",
    parameters: listScope(),
    search: "Search load balancers",
    // Each row needs a request for its members.
    pageSize: 10,
    extend: withMembers,
    empty: { icon: "balancer", title: "No load balancers", text: "A load balancer distributes the connections to a public port among VMs." },
    columns: [
      { title: "Load balancer", value: (row) => row.name, cell: (row) => named(row.name, { href: `#/balancers/${row.id}`, detail: labelOf(ALGORITHMS, row.algorithm) }) },
      { title: "Address", narrow: "line", value: (row) => `${row.publicip}:${row.publicport}` },
      { title: "Health", narrow: "aside", cell: (row) => health(row.members) },
      { title: "Members", cell: (row) => h("ul", { class: "guests" }, row.members.slice(0, 8).map(memberLink)) },
      ...ownerColumn(),
      actionColumn(balancerActions),
    ],
  });
  return () => all([newBalancer]);
}

/** @param {Row} balancer @param {Row | undefined} check */
function checkAction({ id, name, protocol }, check) {
  if (check) {
    return deletion("deleteLBHealthCheckPolicy", check, "A member then counts as up while it accepts TCP connections.", {
      label: "Remove check", title: `Remove the health check of ${name}`, done: "Removed the health check",
    });
  }
  const seconds = /** @type {const} */ ({ type: "number", min: 1, half: true, required: true });
  return protocol !== "udp" && withForm({
    label: "Add check", icon: "plus", command: "createLBHealthCheckPolicy", parameters: { lbruleid: id }, title: `Health check of ${name}`, submit: "Add", done: "Added the health check",
    fields: [
      { name: "pingpath", label: "HTTP path", value: "/", required: true },
      { ...seconds, name: "intervaltime", label: "Interval in seconds", value: "5" },
      { ...seconds, name: "responsetimeout", label: "Timeout in seconds", value: "2" },
      { ...seconds, name: "unhealthythreshold", label: "Failures until down", value: "1" },
      { ...seconds, name: "healthythreshold", label: "Successes until up", value: "2" },
    ],
  });
}

/** @param {string} id @returns {import("./views.js").View} */
function balancerPage(id) {
  const table = createTable({
    label: "Members",
    key: (/** @type {Row} */ vm) => vm.id,
    columns: [
      { title: "VM", value: (vm) => vm.name, cell: (vm) => named(vm.name, { href: `#/machines/${vm.id}` }) },
      { title: "Health", narrow: "aside", value: (vm) => vm.corralstate, cell: (vm) => stateOf(vm.corralstate) },
      { title: "VM state", narrow: "line", value: (vm) => vm.state },
      actionColumn((vm) => [confirmed({
        label: "Remove", icon: "minus", danger: true, command: "removeFromLoadBalancerRule", parameters: { id, virtualmachineids: vm.id },
        title: `Remove ${vm.name}`, done: `Removed ${vm.name}`, text: "The VM gets no new connections from this load balancer.",
      })]),
    ],
  });
  return async () => {
    const found = isId(id) && await first("listLoadBalancerRules", { id });
    if (!found) return notFound("Load balancer", BACK);
    const [{ members }, policies] = await Promise.all([withMembers(found), first("listLBHealthCheckPolicies", { lbruleid: id })]);
    const check = policies?.healthcheckpolicy?.[0];
    const candidates = { ...ownerOf(found), networkid: found.networkid };
    const add = withForm({
      label: "Add member", icon: "plus", primary: true, command: "assignToLoadBalancerRule", parameters: { id }, title: `Add a member to ${found.name}`, submit: "Add", done: "Added the member",
      fields: async () => [await machineField(candidates)],
      convert: async ({ machine }) => ({ virtualmachineids: await machineId(candidates, machine) }),
    });
    return [
      pageHeader({ title: found.name, back: BACK, badges: health(members), actions: actionMenu(found.name, balancerActions(found), "Actions") }),
      h("div", { class: "columns", key: "facts" },
        card({ title: "Details" }, facts([
          ["Address", [link("networks/addresses", found.publicipid, found.publicip), `, port ${found.publicport}`]], ["Port on the members", found.privateport],
          ["Protocol", labelOf(PROTOCOLS, found.protocol)], ["Algorithm", labelOf(ALGORITHMS, found.algorithm)], ["Allowed clients", found.cidrlist || "Everyone"],
          ["Owner", ownerLabel(found)],
        ])),
        card({ title: "Health check", actions: actionButtons([checkAction(found, check)], true) }, check
          ? facts([
            ["HTTP path", check.pingpath], ["Interval", `${check.healthcheckinterval} s`], ["Timeout", `${check.responsetime} s`],
            ["Failures until down", check.unhealthcheckthresshold], ["Successes until up", check.healthcheckthresshold],
          ])
          : h("p", { class: "hint" }, found.protocol === "udp" ? "UDP load balancers have no health checks." : "A member is up while it accepts TCP connections."))),
      section({ title: "Members", actions: actionButtons([add]) }, table(members, emptyState({ icon: "vm", title: "No members", text: "Add the VMs that should get the connections." }))),
    ];
  };
}

export const openBalancers = page(([id]) => (id ? balancerPage(id) : titled("Load balancers", balancerList())));
