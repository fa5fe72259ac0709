//! The commands for accounts, users, domains, projects, offerings and SSH keys, and the option `--project`.
//!
//! Test tags: slow

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::{Cloud, corral};
use crate::user::{User, text};

fn parsed(cloud: &Cloud, line: &str) -> Value {
    serde_json::from_str(&cloud.line_ok(&format!("{line} --json"))).unwrap()
}

/// Returns one field of each row that a command lists.
fn column(cloud: &Cloud, line: &str, field: &str) -> Value {
    parsed(cloud, line).as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

/// Returns a table with single spaces between its cells.
fn table(cloud: &Cloud, line: &str) -> String {
    cloud.line_ok(line).split(' ').filter(|cell| !cell.is_empty()).collect::<Vec<_>>().join(" ")
}

fn with_input(command: &mut Command, line: &str, input: &str) -> Output {
    let command = command.args(line.split(' ')).stdin(Stdio::piped());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn stderr(output: Output) -> String {
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8(output.stderr).unwrap()
}

fn run_as(user: &User, line: &str) -> Output {
    user.run(&line.split(' ').collect::<Vec<_>>())
}

fn with_variable(data: &Path, project: &str, line: &str) -> Output {
    corral(data).env("CORRAL_PROJECT", project).args(line.split(' ')).output().unwrap()
}

/// Gives a user new API keys, and returns a client with them.
fn with_new_keys(cloud: &Cloud, user: &str) -> User {
    let keys = parsed(cloud, &format!("user keys {user} --renew"));
    User::admin(cloud).with_keys(text(&keys["apikey"]).into(), text(&keys["secretkey"]).into())
}

fn can_log_in(cloud: &Cloud, name: &str, password: &str) -> bool {
    User::admin(cloud).call("login", &[("username", name), ("password", password)]).is_ok()
}

#[test]
fn account_is_added_locked_disabled_and_removed_only_when_it_owns_nothing() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("domain add acme");
    assert_eq!(cloud.line_ok("domain add acme/web"), "ROOT/acme/web  added\n");
    assert!(cloud.line_err("domain add /web").contains("must not be empty"));
    assert_eq!(cloud.line_ok("account add ada --domain web --no-password"), "ada  in ROOT/acme/web  added\n");
    assert!(table(&cloud, "account ls --domain web").ends_with("vms\nada ROOT/acme/web User enabled 1 0\n"));
    let ada = with_new_keys(&cloud, "ada");
    ada.deploy(&[("name", "vm")]);

    assert!(cloud.line_ok("account lock ada").ends_with("locked\n"));
    assert!(ada.call("listZones", &[]).is_err());
    assert!(cloud.line_ok("account enable ada").ends_with("enabled\n"));
    assert!(stdout(run_as(&ada, "ls")).contains("Running"));
    assert!(cloud.line_ok("account disable ada").ends_with("disabled\n"));
    eventually("the VM stops", || cloud.line_ok("ls --all").contains("Stopped").then_some(()));

    for line in ["account rm ada", "domain rm acme/web"] {
        assert!(cloud.line_err(line).contains("--delete-resources"), "{line}");
    }
    cloud.line_ok(&format!("rm {}", text(&column(&cloud, "ls --all", "id")[0])));
    assert_eq!(cloud.line_ok("account delete ada"), "ada  in ROOT/acme/web  gone\n");
    cloud.line_ok("domain rm web");
    assert_eq!(column(&cloud, "domain list", "path"), json!(["ROOT", "ROOT/acme"]));
}

#[test]
fn account_gets_exactly_the_requested_role_and_domain() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("domain add acme");
    for role in ["user", "domain-admin", "read-only-user"] {
        cloud.line_ok(&format!("account add {role} --role {role} --domain acme --no-password"));
    }
    for role in ["root-admin", "read-only-admin"] {
        cloud.line_ok(&format!("account add {role} --role {role} --no-password"));
    }
    let roles =
        ["User", "Domain Admin", "Read-Only User - Default", "Root Admin", "Read-Only Admin - Default"];
    assert_eq!(column(&cloud, "account ls", "rolename").as_array().unwrap()[1..], roles);
    let empty = cloud.run_err(&["account", "add", "x", "--domain", "", "--no-password"]);
    assert!(empty.contains("--domain must not be empty"), "{empty}");

    cloud.line_ok("account add user --no-password");
    assert!(cloud.line_err("account rm user").contains("add --domain with one of: ROOT/acme, ROOT"));
    assert!(cloud.line_err("user rm user").contains("several users are named user"));
    let manager = with_new_keys(&cloud, "domain-admin");
    assert_eq!(stdout(run_as(&manager, "account add bob --no-password")), "bob  in ROOT/acme  added\n");
    assert!(
        stderr(run_as(&manager, "account add x --role root-admin --no-password")).contains("higher role")
    );
}

#[test]
fn password_comes_from_a_file_or_standard_input() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    assert!(cloud.line_err("account add team").contains("--password-file"));
    assert!(cloud.line_err("account add team --password-file -").contains("standard input is empty"));
    stdout(with_input(
        &mut corral(data.path()),
        "account add team --user ada --password-file -",
        "fïrst &=\r\n",
    ));
    assert!(can_log_in(&cloud, "ada", "fïrst &="));

    let [second, third] = ["second", "third"].map(|password| {
        fs::write(data.path().join(password), format!("{password}\n")).unwrap();
        data.path().join(password).display().to_string()
    });
    cloud.line_ok(&format!("user passwd ada --password-file {second}"));
    assert!(can_log_in(&cloud, "ada", "second") && !can_log_in(&cloud, "ada", "fïrst &="));

    let (ada, change) = (with_new_keys(&cloud, "ada"), format!("user passwd ada --password-file {third}"));
    assert!(stderr(run_as(&ada, &change)).contains("--current-password-file"));
    assert!(stderr(run_as(&ada, &format!("{change} --current-password-file {third}"))).contains("incorrect"));
    stdout(run_as(&ada, &format!("{change} --current-password-file {second}")));
    assert!(can_log_in(&cloud, "ada", "third"));
}

#[test]
fn user_has_api_keys_until_they_are_renewed_or_the_user_is_locked() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("account add team --no-password");
    assert_eq!(cloud.line_ok("user add bob --account team --no-password"), "bob  in account team  added\n");
    cloud.line_ok("user update bob --email bob@example.org");
    assert!(
        table(&cloud, "user ls --account team").ends_with("\nbob team ROOT User enabled bob@example.org\n")
    );
    assert!(cloud.line_err("user keys bob").contains("--renew"));

    let (old, new) = (with_new_keys(&cloud, "bob"), with_new_keys(&cloud, "bob"));
    assert!(cloud.line_ok("user keys bob").contains(&format!("export CLOUDSTACK_SECRET={} ", new.secret)));
    assert!(old.call("listZones", &[]).is_err());
    for (verb, works) in
        [("lock", false), ("enable", true), ("disable", false), ("unlock", true), ("rm", false)]
    {
        cloud.line_ok(&format!("user {verb} bob"));
        assert_eq!(new.call("listZones", &[]).is_ok(), works, "{verb}");
    }
    assert_eq!(column(&cloud, "user ls", "username"), json!(["admin", "team"]));
}

#[test]
fn added_offerings_size_vms_and_volumes() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    assert!(cloud.line_err("size add db --cpus 2 --memory 512").contains("with a unit"));
    cloud.line_ok("size add db --cpus 2 --memory 0.75G --disk 3G");
    cloud.line_ok("size add batch --cpus 1 --memory 64M --no-ha --local --host-tags gpu");
    let sizes = table(&cloud, "size ls");
    assert!(sizes.contains("\ndb 2 768 MiB 3 GiB true local - -\n"), "{sizes}");
    assert!(sizes.contains("\nbatch 1 64 MiB - false local gpu -\n"), "{sizes}");
    cloud.line_ok("run hello --name db --size db");
    cloud.line_ok("size rm db");
    assert_eq!(column(&cloud, "ls", "memory"), json!([768]));
    assert!(cloud.line_err("run hello --size db").contains("no size is named db"));

    cloud.line_ok("disk-offering add two --size 2G");
    cloud.line_ok("disk-offering add fast --storage-tags ssd");
    assert!(table(&cloud, "disk-offering ls").contains("\nfast any shared ssd\n"));
    assert_eq!(cloud.line_ok("volume create data --offering two"), "data  2 GiB  not attached\n");
    cloud.line_ok("disk-offering rm two");
    assert!(!cloud.line_ok("disk-offering ls").contains("two"));
}

#[test]
fn generated_ssh_key_is_private_and_never_overwrites_a_file() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let files = tempfile::tempdir().unwrap();
    let path = |name: &str| files.path().join(name).display().to_string();
    let said = cloud.line_ok(&format!("ssh-key generate deploy {}", path("id")));
    assert_eq!(fs::metadata(path("id")).unwrap().permissions().mode() & 0o777, 0o600);
    let private = fs::read_to_string(path("id")).unwrap();
    let public = ssh_key::PrivateKey::from_openssh(&private).unwrap().public_key().to_openssh().unwrap();
    assert_eq!(fs::read_to_string(path("id.pub")).unwrap().trim_end(), public);
    assert_eq!(said, format!("deploy  {}\n", corral_api::fingerprint(&public)));

    fs::write(path("laptop.pub"), crate::KEY).unwrap();
    for (words, file, problem) in [
        ("generate other", "id", "already exists"),
        ("generate other", "laptop", "laptop.pub already exists"),
        ("generate deploy", "new", "named deploy already exists"),
        ("add other", "id", "it is a private key"),
        ("add a,b", "laptop.pub", "comma"),
    ] {
        assert!(
            cloud.line_err(&format!("ssh-key {words} {}", path(file))).contains(problem),
            "{words} {file}"
        );
    }
    assert_eq!(fs::read_dir(&files).unwrap().count(), 3, "a refused command leaves no file");
    assert_eq!(
        [path("id"), path("laptop.pub")].map(|it| fs::read_to_string(it).unwrap()),
        [&*private, crate::KEY]
    );

    cloud.line_ok(&format!("ssh-key add laptop {}", path("laptop.pub")));
    cloud.line_ok("run hello --key deploy");
    assert_eq!(column(&cloud, "ls", "keypairs"), json!(["deploy"]));
    cloud.line_ok("ssh-key rm deploy");
    assert_eq!(column(&cloud, "ssh-key ls", "name"), json!(["laptop"]));
}

#[test]
fn member_works_in_a_project_until_removed() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for name in ["ada", "bob", "eve"] {
        cloud.line_ok(&format!("account add {name} --no-password"));
    }
    let [ada, bob] = ["ada", "bob"].map(|name| with_new_keys(&cloud, name));
    assert_eq!(cloud.line_ok("project add draft --account ada"), "draft  added\n");
    stdout(run_as(&ada, "project update draft --name shop --description Sales"));
    assert!(stderr(run_as(&bob, "ls --project shop")).contains("no project is named shop"));
    stdout(run_as(&ada, "project member add shop bob"));
    stdout(run_as(&ada, "project member add shop --user eve"));
    stdout(run_as(&ada, "project member update shop --user eve --role admin"));
    assert_eq!(
        table(&cloud, "project member ls shop"),
        "account user role\nada - Admin\nbob - Regular\neve eve Admin\n"
    );

    cloud.line_ok("quota set vms 1 --project shop");
    stdout(run_as(&bob, "run hello --name web --project shop"));
    assert!(stderr(run_as(&bob, "run hello --project shop")).contains("shop"));
    assert!(table(&cloud, "quota --project shop").contains("\nvms 1 1\n"));
    assert!(
        table(&cloud, "project show shop")
            .contains("\nstate Active\nadmins ada,eve\nvms 1 running, 0 stopped\n")
    );
    cloud.line_ok("quota set projects 2 --account ada");
    assert!(table(&cloud, "quota --account ada").contains("\nprojects 1 2\n"));

    assert_eq!(cloud.line_ok("project suspend shop"), "shop  Suspended\n");
    assert_eq!(cloud.line_ok("project activate shop"), "shop  Active\n");
    cloud.line_ok("project member rm shop bob");
    cloud.line_ok("project member rm shop --user eve");
    stderr(run_as(&bob, "rm web --project shop"));
    assert!(cloud.line_err("project rm shop").contains("--delete-resources"));
    stdout(run_as(&ada, "rm web --project shop"));
    assert_eq!(cloud.line_ok("project rm shop"), "shop  gone\n");
    assert_eq!(parsed(&cloud, "project ls"), json!([]));
}

#[test]
fn every_kind_of_resource_is_created_listed_and_found_in_the_project() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("account add ada --no-password");
    cloud.line_ok("project add shop --account ada");
    let (ada, key) = (with_new_keys(&cloud, "ada"), data.path().join("laptop.pub").display().to_string());
    fs::write(&key, crate::KEY).unwrap();
    let inside = |line: &str| stdout(run_as(&ada, &format!("--project shop {line}")));
    for line in [
        "net create back",
        "sg create front",
        "sg allow front 22 --group front",
        "sg allow front 53/udp --out",
        &format!("run hello --name web --net back --key {key} --spread apart"),
        "run hello --name edge --sg front",
        "volume create data 1G --attach web",
        "snapshot create data before",
        "snapshot schedule data daily",
        "snapshot to-volume before copy",
        "snapshot create ROOT-web root",
        "snapshot to-image root golden",
        "lb create site 80 web",
        "rule egress back 25",
        "stop web",
        "reset-key web laptop",
        "start web",
    ] {
        inside(line);
    }
    let added = inside("ip add");
    let address = added.split(' ').next().unwrap();
    inside(&format!("rule forward {address} 2222 edge"));
    for line in [format!("image add file {key}"), format!("volume upload uploaded {key}")] {
        cloud.line_ok(&format!("{line} --project shop"));
    }
    for (list, name) in [
        ("ls", "web"),
        ("net ls", "back"),
        ("sg ls", "front"),
        ("ssh-key ls", "laptop"),
        ("volume ls", "copy"),
        ("volume ls", "uploaded"),
        ("snapshot ls", "before"),
        ("snapshot schedules", "daily"),
        ("image ls", "golden"),
        ("image ls", "file"),
        ("lb ls", "site"),
        ("ip ls", address),
        ("rule ls", "egress"),
        ("rule ls", "to edge:2222"),
        ("rule ls", "from 0.0.0.0/0"),
        ("events", "VOLUME.CREATE"),
    ] {
        assert!(inside(list).contains(name), "{list} lacks {name}");
        assert!(!stdout(run_as(&ada, list)).contains(name), "{list} shows {name} outside the project");
    }
    for list in ["ls", "net ls", "ssh-key ls", "volume ls", "snapshot ls", "image ls", "ip ls", "events"] {
        assert!(cloud.line_ok(&format!("{list} --all")).contains("project:shop"), "{list}");
    }
    assert!(inside("top").contains("web") && cloud.line_ok("top").contains("project:shop"));
    assert!(inside("why site").contains("of 1 members"));
    for line in
        ["lb rm site", "rm edge", "sg rm front", "ssh-key rm laptop", "image rm golden", "volume rm copy"]
    {
        inside(line);
    }
}

#[test]
fn project_variable_selects_names_and_leaves_other_commands_alone() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("project add shop");
    let inside = |line: &str| with_variable(data.path(), "shop", line);
    cloud.line_ok("run hello --name own");
    stdout(inside("run hello --name shared"));
    let own = column(&cloud, "ls", "id");
    for line in ["rm own".to_owned(), format!("rm {}", text(&own[0]))] {
        assert!(stderr(inside(&line)).contains("no VM is named"), "{line}");
    }
    assert!(cloud.line_err("rm shared").contains("no VM is named"));
    assert!(stderr(inside("quota set vms 0")).contains("--project"));
    assert!(stdout(inside("ls --all")).contains("own"));

    assert!(stderr(with_variable(data.path(), "typo", "run hello")).contains("no project is named typo"));
    for line in ["hosts", "size ls", "project ls", "api listZones", "key"] {
        stdout(with_variable(data.path(), "typo", line));
    }
    let refused = cloud.run(&["set", "vm.restart.limit", "0", "--project", "shop"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(stderr(refused).contains("omit --project"));
    assert!(cloud.run_err(&["ls", "--project", ""]).contains("must not be empty"));
    assert_eq!(
        cloud.api(&["listVirtualMachines", "--project", "shop"])["virtualmachine"][0]["name"],
        "shared"
    );
    assert!(cloud.line_err("api listHosts --project shop").contains("has no parameter projectid"));

    let stopped = stdout(inside("down"));
    assert!(stopped.contains("own  Stopped") && stopped.contains("shared  Stopped"), "{stopped}");
}

#[test]
fn other_administrators_are_told_how_to_reach_a_vm() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    crate::lan::create_lan(&cloud);
    cloud.line_ok("run hello --name db --size tiny --net lan");
    let id = text(&parsed(&cloud, "show db")["id"]).to_owned();
    let [root, auditor, tenant] = ["root-admin", "read-only-admin", "user"].map(|role| {
        cloud.line_ok(&format!("account add {role} --role {role} --no-password"));
        with_new_keys(&cloud, role)
    });
    let notices = |user: &User, line: &str| String::from_utf8(run_as(user, line).stderr).unwrap();
    for user in [&root, &auditor] {
        assert!(notices(user, "ls").contains("`corral ls --all`"));
        for line in ["show db", "why db", "stop db"] {
            let said = stderr(run_as(user, line));
            assert!(said.contains(&format!("{id}  account admin")), "{line}: {said}");
        }
    }
    assert!(stderr(run_as(&root, "snapshot create db")).contains("  account admin"));
    assert_eq!(notices(&tenant, "ls"), "");
    assert!(stderr(run_as(&tenant, "show db")).contains("there are none"));

    let said = notices(&root, &format!("clone {id} copy"));
    let start = said.split('`').find_map(|it| it.strip_prefix("corral ")).expect(&said);
    assert!(stdout(run_as(&root, start)).contains("Running"));
}
