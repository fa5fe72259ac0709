//! Translates the API's errors into the words of the command line. `corral api` and other clients get the originals.
//!
//! A test reads the server's source, and fails for each message that still names an API command or parameter after
//! [`translate`], unless `wording/api-only.txt` lists it as one that only `corral api` can cause.

#[cfg(test)]
mod tests;

/// Parts of the API's messages, and their replacements. They are applied in this order.
const PHRASES: &[(&str, &str)] = &[
    // VMs and hosts
    (
        "use migrateVirtualMachineWithVolume, or move the volume to a storage pool",
        "use `corral move --with-disks`, or move the volume to a storage pool with `corral volume move`",
    ),
    ("raise rootdisksize (--disk)", "raise --disk"),
    ("forced=true (--force)", "--force"),
    ("; expunge those VMs first or pass forced=true", "; delete those VMs first"),
    ("pass forced=true", "pass --force"),
    ("Call updateVirtualMachine with", "Run `corral api updateVirtualMachine id=ID` with"),
    ("Call updateVolume with", "Run `corral api updateVolume id=ID` with"),
    ("call updateVirtualMachine with", "run `corral api updateVirtualMachine id=ID` with"),
    ("call updateVolume with", "run `corral api updateVolume id=ID` with"),
    ("` with deleteprotection=false first", " deleteprotection=false` first"),
    ("configureOutOfBandManagement (`corral host power setup`)", "`corral host power setup`"),
    ("enableOutOfBandManagementForHost (`corral host power enable`)", "`corral host power enable`"),
    ("addHost (`corral cluster assign`)", "`corral cluster assign`"),
    (
        "several hosts have the name or address in url; pass url=http://HOST-ID",
        "several hosts have that name; pass an ID",
    ),
    ("; pass clusterid or clustername", "; name one of them"),
    ("; generateClusterDrsPlan proposes them", "; lower --max"),
    ("migrateto must have 1 to", "a plan must have 1 to"),
    // Storage
    ("; call enableStorageMaintenance first", "; run the command again"),
    (
        "capacitybytes must be at least 1048576, or 0 for the detected capacity",
        "--capacity must be at least 1G, or auto",
    ),
    (
        "name must not be a URL; pass the URL as url",
        "the name must not be a URL; pass the URL after the name",
    ),
    ("; omit name and url", "; omit --url"),
    ("; pass size in GiB", "; pass a size, such as 20G"),
    ("choose a customized offering", "choose an offering without a fixed size (`corral disk-offering ls`)"),
    ("storageid must be a shared pool", "--pool must be a shared pool"),
    ("use a disk offering with storagetype=local", "use an --offering that was added with --local"),
    ("; omit account, domainid and projectid", "; omit --project"),
    ("to set isextractable=true", "to run `corral api updateTemplatePermissions id=ID isextractable=true`"),
    ("`corral image catalog` and listCatalogImages list", "`corral image catalog` lists"),
    ("the checksum parameter specifies", "--checksum has"),
    // Backups
    ("; call assignVirtualMachineToBackupOffering first", "; choose a repository with --repo"),
    ("update it with corralreadonly=false", "run `corral backup repo update` with --read-only false"),
    ("; pass corralpassword", "; pass --password-file"),
    ("needs both corralaccesskey and corralsecretkey", "needs keys; pass --key-file"),
    ("corralcacert needs", "--ca-file needs"),
    ("create a new one with createVMFromBackup", "create a new one with --as"),
    ("; listBackups shows its volumes", "; `corral backup show` lists its volumes"),
    (", or 0 to keep all", ", or `all`"),
    ("is false; pass serviceofferingid", "is false; pass --size"),
    (
        "choose others with networkids, or use the shared network with corraldefaultnetwork=true",
        "or choose others with --net, such as --net guests",
    ),
    (
        "with securitygroupnames, or omit them with corralnosecuritygroups=true",
        "with --sg, or omit them with --no-sg",
    ),
    ("invalid SSH key; pass keypairs", "invalid SSH key; restore its volumes with --volume"),
    // Networks
    ("to set network.overlay=true", "to run `corral set network.overlay true`"),
    ("the setting network.overlay=true", "`corral set network.overlay true`"),
    ("; pass gateway and netmask to choose a smaller range", "; choose a smaller range with --range"),
    ("as networkid", "with --net"),
    ("cidr must be one range", "--range must be a range"),
    ("; pass gateway and netmask to choose a range", "; choose a range with --range"),
    (
        "to call updateNetworkOffering with state=Enabled",
        "to run `corral api updateNetworkOffering id=ID state=Enabled`",
    ),
    ("; use authorizeSecurityGroupEgress instead", "; use `corral sg allow --out` instead"),
    ("algorithm=roundrobin or algorithm=source", "--algorithm roundrobin or --algorithm source"),
    (
        "; use an address of the account that you passed in the account parameter",
        "; `corral ip ls` lists yours",
    ),
    ("; list the free ones with listPublicIpAddresses allocatedonly=false", "; omit --ip to get one"),
    ("with createGuestNetworkIpv6Prefix", "with `corral ip prefix add`"),
    (
        "; use an isolated network with a DualStack offering",
        "; create a network with `corral net create --ipv6`",
    ),
    ("add a range with ip6cidr and ip6gateway", "run `corral ip prefix add` with --subnet and --router"),
    ("pass that as certificate or privatekey", "pass its file as --cert or --key"),
    ("a certificate needs protocol=ssl", "a certificate needs plain TCP"),
    ("with addIpToNic", "with `corral net add-ip`"),
    ("with createVlanIpRange", "with `corral ip range`"),
    ("call disableStaticNat first", "remove it first with `corral ip nat ADDRESS --off`"),
    ("call disableStaticNat for that address first", "remove it first with `corral ip nat ADDRESS --off`"),
    (" and endip=", " and the last address "),
    ("; use the same netmask and the gateway", "; use the same --subnet and --router"),
    ("; check publicendport and privateendport", "; check --to-port"),
    ("protocol=tcp or protocol=udp", "TCP or UDP"),
    ("startport and endport require", "ports require"),
    ("publicport and privateport are required", "a forwarding rule needs a port"),
    // Accounts, settings and jobs
    ("cleanup=true", "--delete-resources"),
    ("; pass page and a smaller pagesize", "; list it in pages with `corral api`"),
    ("; pass fewer resourceids", "; tag fewer resources at once"),
    ("to set allow.user.create.projects=true", "to run `corral set allow.user.create.projects true`"),
    ("; pass an account of the domain in domainid", "; pass an account of the domain in --domain"),
    ("; change it with updateProject", "; change it with `corral project member update`"),
    ("; listProjectAccounts shows the members", "; `corral project member ls` shows the members"),
    ("`corral set` and listConfigurations list", "`corral set` lists"),
    ("pass --replace (replace=true in the API)", "pass --replace"),
    ("; call queryAsyncJobResult for its result", "; `corral events` shows its result"),
    ("queryAsyncJobResult jobid=", "`corral api queryAsyncJobResult` for the job "),
    (" is empty; pass a value or omit it", " is empty"),
];

/// The parameters with which a message about a wrong value begins, and the options or arguments that supply them.
const PARAMETERS: &[(&str, &str)] = &[
    ("address", "the address"),
    ("boottext", "--text"),
    ("checksum", "--checksum"),
    ("cidrlist", "the list of ranges"),
    ("corralaccesskey", "the access key"),
    ("corralboottext", "--text"),
    ("corralcacert", "--ca-file"),
    ("corralloginuser", "--user"),
    ("corralname", "the name"),
    ("corralpassword", "the password in --password-file"),
    ("corralregion", "--region"),
    ("corralsecretkey", "the secret key"),
    ("cpunumber", "--cpus"),
    ("cpuspeed", "--mhz"),
    ("currentpassword", "the current password"),
    ("destcidrlist", "--to"),
    ("diskid", "the disk"),
    ("disksize", "--size"),
    ("displaytext", "--description"),
    ("email", "--email"),
    ("endport", "the last port"),
    ("firstname", "--first-name"),
    ("gateway", "--router"),
    ("hosttags", "--host-tags"),
    ("icmpcode", "the ICMP code"),
    ("icmptype", "the ICMP type"),
    ("ip", "the address"),
    ("ip6gateway", "--router"),
    ("ipaddress", "the address"),
    ("keypairs", "the list of SSH keys"),
    ("lastname", "--last-name"),
    ("max", "the limit"),
    ("maxbackups", "--keep"),
    ("maxsnaps", "--keep"),
    ("memory", "--memory"),
    ("name", "the name"),
    ("netmask", "the subnet's mask"),
    ("networkrate", "--network-rate"),
    ("password", "the password"),
    ("pingpath", "--check"),
    ("port", "--port"),
    ("privateport", "--to-port"),
    ("protocol", "the protocol"),
    ("publickey", "the public key"),
    ("publicport", "the port"),
    ("rootdisksize", "--disk"),
    ("schedule", "the schedule"),
    ("secret", "the secret in --secret-file"),
    ("securitygroupids", "--sg"),
    ("size", "the size"),
    ("startdate", "--since"),
    ("startip", "the first address"),
    ("startport", "the port"),
    ("timezone", "--timezone"),
    ("url", "the URL"),
    ("userdata", "--user-data"),
    ("userid", "the user"),
    ("username", "the user name"),
    ("virtualmachineids", "the list of VMs"),
];

/// Returns a message of the API with the command line's options and commands.
pub(crate) fn translate(message: &str) -> String {
    if let Some(rest) = message.strip_prefix("Invalid parameter ")
        && let Some((_, rest)) = rest.split_once(" value=")
        && let Some((id, _)) = rest.split_once(" due to ")
    {
        return format!("no resource of that kind has the ID {id}; it may just have been deleted");
    }
    if message.starts_with("The given command '")
        && let Some((_, rest)) = message.split_once("not available for you")
    {
        return format!("this command is not available to you, or the server runs an earlier release{rest}");
    }
    if let Some((command, rest)) = message.split_once(" has no parameter ")
        && !command.contains(' ')
    {
        let parameter = rest.split(';').next().unwrap_or(rest);
        return format!("the server runs an earlier release, which does not support {parameter}; upgrade it");
    }
    let mut text = message.to_owned();
    for (api, own) in PHRASES {
        text = text.replace(api, own);
    }
    let subject = text.strip_prefix("the parameter ").unwrap_or(&text);
    let renamed = PARAMETERS.iter().find_map(|(parameter, option)| {
        let rest = subject.strip_prefix(parameter)?;
        let has_verb =
            [" must ", " is ", " has ", " can ", " applies "].iter().any(|verb| rest.starts_with(verb));
        let rest = rest.strip_prefix('=').or_else(|| has_verb.then(|| &rest[1..]))?;
        Some(format!("{option} {rest}"))
    });
    renamed.unwrap_or(text)
}
