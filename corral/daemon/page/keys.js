// SSH keys.

import { deletion, withForm } from "./actions.js";
import { ownerOf } from "./commands.js";
import { h } from "./dom.js";
import { actionColumn, commandList, ownerColumn } from "./lists.js";
import { listScope, newOwner } from "./scope.js";
import { page, titled } from "./views.js";
import { named } from "./widgets.js";

/** Checks a key in the browser, so that a private key that was pasted by mistake is never sent. @param {string} text */
export function checkPublicKey(text) {
  if (!/^(ssh|ecdsa|sk)-\S+ +AAAA\S+( .*)?$/.test(text.trim()) || text.includes("PRIVATE KEY")) {
    throw new Error("This is not an SSH public key. Paste the one line of a file such as ~/.ssh/id_ed25519.pub.");
  }
}

const addKey = () => withForm({
  ...newOwner(),
  label: "Add SSH key", icon: "plus", primary: true, command: "registerSSHKeyPair", title: "Add an SSH key", submit: "Add", done: "Added the SSH key",
  fields: [
    { name: "name", label: "Name", required: true },
    { name: "publickey", label: "Public key", type: "textarea", required: true, placeholder: "ssh-ed25519 AAAA…" },
  ],
  convert: ({ name, publickey }) => {
    checkPublicKey(publickey);
    return { name, publickey: publickey.trim() };
  },
});

export const openKeys = page(() => {
  const keys = commandList({
    label: "SSH keys",
    command: "listSSHKeyPairs",
    parameters: listScope(),
    sortBy: "Key",
    search: "Search keys",
    empty: { icon: "key", title: "No SSH keys", text: "Add your public key to log in to new VMs with it." },
    columns: [
      { title: "Key", value: (key) => key.name, cell: (key) => named(key.name) },
      { title: "Fingerprint", cell: (key) => h("span", { class: "mono" }, key.fingerprint) },
      ...ownerColumn(),
      actionColumn((key) => [deletion("deleteSSHKeyPair", key, "VMs that already have the key keep it.", { parameters: { name: key.name, ...ownerOf(key) } })]),
    ],
  });
  return titled("SSH keys", () => keys([addKey()]));
});
