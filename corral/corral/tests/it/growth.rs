//! A command that names one resource downloads no others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use zabra_testkit::{Proxy, Verdict};

use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::User;

#[test]
fn command_that_names_a_resource_downloads_no_others() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (_, offering) = admin.add_backup_offering(data.path());
    for name in ["bystander", "web", "db"] {
        let vm = id(&admin.deploy(&[("name", name)]));
        admin.send(&format!(
            "assignVirtualMachineToBackupOffering virtualmachineid={vm} backupofferingid={offering}"
        ));
        for line in [
            "volume create N-data 1G",
            "snapshot create N N-snap",
            "snapshot vm create N N-all",
            "backup create N",
        ] {
            cloud.line_ok(&line.replace('N', name));
        }
    }
    cloud.line_ok("order db --after web");

    let (origin, path) = admin.endpoint.trim_start_matches("http://").split_once('/').unwrap();
    let leaks = Arc::new(AtomicUsize::new(0));
    let counter = leaks.clone();
    let watch = move || {
        let (counter, mut seen) = (counter.clone(), String::new());
        move |_, chunk: &[u8]| {
            seen.push_str(&String::from_utf8_lossy(chunk));
            counter.fetch_max(seen.matches("bystander").count(), Ordering::Relaxed);
            Verdict::Forward
        }
    };
    let proxy = Proxy::to(origin.parse().unwrap()).hook(watch).start().unwrap();
    let mut watched = admin.with_keys(admin.key.clone(), admin.secret.clone());
    watched.endpoint = format!("http://{}/{path}", proxy.addr());
    let run = |line: &str| {
        let output = watched.run(&line.split(' ').collect::<Vec<_>>());
        (output.status.success(), String::from_utf8(output.stderr).unwrap(), leaks.swap(0, Ordering::Relaxed))
    };

    assert!(run("ls").2 > 0);
    for (line, succeeds, said) in [
        ("show web", true, ""),
        ("show WEB", false, "did you mean web?"),
        ("why web", true, ""),
        ("why web-data", true, ""),
        ("events web", true, ""),
        ("stop web db", true, ""),
        ("snapshot create web second", true, ""),
        ("snapshot revert web-all", false, "is a snapshot of a whole VM"),
        ("snapshot rm web-snap", true, ""),
        ("backup ls web", true, ""),
        ("volume create web 1G", false, "a VM is named web"),
        ("volume attach web-data web", true, ""),
        ("volume rm db-data", true, ""),
        ("rm web", true, "db will no longer start after web"),
        ("backup ls web", true, ""),
        ("events web", true, ""),
    ] {
        let (has_succeeded, errors, leaked) = run(line);
        assert!(has_succeeded == succeeds && errors.contains(said), "{line}: {errors}");
        // The first names of a kind are downloaded for the suggestions after a typo.
        assert!(leaked == 0 || said.contains("whole VM"), "{line} downloads other resources");
    }
}

#[test]
fn typo_suggests_the_first_names_and_counts_the_others() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    for number in 1..=23 {
        admin.deploy(&[("name", &format!("vm{number}")), ("startvm", "false")]);
    }
    cloud.assert_refused(&[
        ("show typo", "vm19, vm20 and 3 more"),
        ("show mv23", "did you mean vm23?"),
        ("show VM23", "did you mean vm23?"),
        ("volume grow typo 9G", " and 3 more"),
    ]);
}
