//! Subtree restores whose evidence about access is indirect or incomplete.

use zabra_testkit::eventually;

use super::access::{AS_TEAM, NEW, OLD, RESTORE, private, with};
use super::remote::rig_with_console;
use super::*;

fn digest(perms: Perms, id: &str) -> Acl {
    Acl::new(perms, "digest", id)
}

impl Rig {
    fn set_acl(&self, path: &str, acl: &[Acl]) {
        self.client.set_acl(path, acl.to_vec()).wait().unwrap();
    }

    /// Copies the server's snapshots and logs to the directory `name`.
    fn copy_files(&self, name: &str) {
        let copy = self.dir.path().join(name).join("version-2");
        fs::create_dir_all(&copy).unwrap();
        for file in fs::read_dir(self.server.data_dir().join("version-2")).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), copy.join(file.file_name())).unwrap();
        }
    }
}

#[test]
fn changed_password_does_not_hide_a_permission_that_the_parent_has_lost() {
    let rig = Rig::new().with_team();
    rig.set_acl("/team", &[digest(Perms::READ, NEW)]);
    rig.delete("/team/c");
    rig.fail(&RESTORE, "/team/c is recreated with access for digest:team, which was later removed");
}

#[test]
fn changed_password_does_not_hide_a_revocation_in_the_history() {
    let rig = Rig::new().with_team();
    let (config, zxid) = (rig.config(), rig.client.last_zxid().to_string());
    let restore = |path| ["restore", &config, "--zxid", &zxid, "--yes", "--path", path];
    rig.set_acl("/team/c", &private("other:hash"));
    rig.set_acl("/team/a", &private(OLD));
    ["/team/a", "/team/c"].into_iter().for_each(|path| rig.delete(path));
    rig.change_password();
    rig.fail(
        &restore("/team/c"),
        "/team/c is recreated with access for digest:team, which was later removed",
    );
    rig.succeed(&restore("/team/a"));
    assert_eq!(rig.acl("/team/a"), private(NEW));
}

#[test]
fn old_acl_of_a_znode_that_allows_no_children_is_checked_before_it_is_set() {
    let (rig, rwa) = (Rig::new(), Perms::READ | Perms::WRITE | Perms::ADMIN);
    for (path, id) in [("/team", OLD), ("/same", NEW)] {
        rig.client.create(path, "old").acl([digest(rwa, id)]).wait().unwrap();
    }
    rig.succeed(&["backup", "zk.backup"]);
    let live = [digest(rwa, NEW), Acl::world(Perms::READ)];
    for path in ["/team", "/same"] {
        rig.set(path, "wrong");
        rig.set_acl(path, &live);
    }
    let restore = |path| ["restore", "zk.backup", "--acls", "--yes", "--path", path];
    let as_team = |path| with(&restore(path), &AS_TEAM);
    rig.fail(&as_team("/team"), "nothing was changed: you do not have permission to write /team under");
    rig.set_acl("/", &[Acl::world(Perms::READ)]);
    rig.fail(&as_team("/team"), "nothing was changed: your permission to write /team under");
    assert_eq!(rig.acl("/team"), live);
    rig.succeed(&as_team("/same"));
    rig.succeed(&restore("/team"));
    assert_eq!([rig.get("/team"), rig.get("/same")], ["old", "old"]);
}

#[test]
fn copy_of_the_logs_confirms_a_password_only_if_it_has_the_last_changes() {
    let rig = Rig::new().with_team();
    let zxid = rig.client.last_zxid().to_string();
    let restore = |copy, path| ["restore", copy, "--zxid", &zxid, "--yes", "--path", path];
    let doubt = "is recreated with an old password of digest:team, which may have been revoked";
    rig.copy_files("early");
    rig.delete("/team/a");
    rig.copy_files("deleted");
    rig.set("/team/c", "unrelated");
    let elsewhere = with(&restore("deleted", "/team"), &["--as", "/copy", "--dry-run", "--json"]);
    assert!(!rig.succeed(&elsewhere).contains(doubt));
    rig.change_password();
    assert!(rig.succeed(&elsewhere).contains(doubt));
    rig.delete("/team");
    rig.fail(&restore("early", "/team"), doubt);

    rig.client.create("/kept", "").acl(private(OLD)).wait().unwrap();
    let zxid = rig.client.last_zxid().to_string();
    rig.delete("/kept");
    rig.copy_files("recent");
    rig.succeed(&["restore", "recent", "--zxid", &zxid, "--yes", "--path", "/kept"]);
}

#[test]
fn running_server_copies_a_current_password_only_for_a_caller_who_may_see_it() {
    let rig = rig_with_console();
    let acl = |perms, other| [digest(perms, NEW), digest(Perms::ALL, other)];
    let cdrw = Perms::CREATE | Perms::DELETE | Perms::READ | Perms::WRITE;
    rig.client.create("/app", "").acl(acl(cdrw, "ann:first")).wait().unwrap();
    rig.client.create("/app/x", "").acl(acl(Perms::ALL, "ann:first")).wait().unwrap();
    let (server, zxid) = (rig.server.addr().to_string(), rig.client.last_zxid().to_string());
    rig.set_acl("/app", &acl(cdrw, "ann:second"));
    for path in ["/app", "/app/x"] {
        let restore = ["restore", "--path", path, "--zxid", &zxid, "-s", &server, "--yes"];
        rig.delete("/app/x");
        rig.fail(&with(&restore, &AS_TEAM), "/app/x is recreated with an old password of digest:ann");
        rig.succeed(&with(&with(&restore, &AS_TEAM), &["--accept-exposure"]));
        assert_eq!(rig.acl("/app/x"), acl(Perms::ALL, "ann:first"));
        rig.delete("/app/x");
        rig.succeed(&restore);
        assert_eq!(rig.acl("/app/x"), acl(Perms::ALL, "ann:second"));
    }
}

#[test]
fn old_acl_is_checked_under_a_full_quota() {
    let mut rig = Rig::new().with_team();
    rig.restart_with("enforceQuota", "true");
    rig.succeed(&["shell", "--auth", SUPER_AUTH, "setquota", "-N", "4", "/team"]);
    rig.set("/team/c", "wrong");
    rig.set_acl("/team/c", &[digest(Perms::ALL, NEW), Acl::world(Perms::READ)]);
    let restore = with(&["restore", "zk.backup", "--acls", "--dry-run", "--path", "/team/c"], &AS_TEAM);
    rig.fail(&restore, "you do not have permission to write /team/c under its restored ACL");
}

// Test tags: slow
#[test]
fn archive_confirms_a_password_once_it_has_the_deletion() {
    let mut rig = Rig::new().with_team();
    let url = format!("file://{}/archive", rig.dir.path().display());
    rig.restart_with("archive.url", &url);
    let restores =
        |more: &[&str]| rig.run(&with(&["restore", &url, "--path", "/team"], more)).status.success();
    eventually("the archive has a snapshot", || restores(&["--dry-run"]));
    rig.set("/team", "wanted");
    let zxid = rig.client.last_zxid().to_string();
    rig.delete("/team");
    eventually("the archive has the deletion", || restores(&["--zxid", &zxid, "--yes"]));
    assert_eq!(rig.get("/team"), "wanted");
}
