//! Tests that the ensemble holds no secret in plain text.

use std::fs;
use std::path::Path;
use std::process::Command;

use corral_store::Store;
use serde_json::Value;
use zabra_testkit::{eventually, free_ports};

use crate::cloud::Cloud;

/// The base64 of a script that contains a password.
const USER_DATA: &str = "IyEvYmluL3NoCmVjaG8gcm9vdDpodW50ZXIyIHwgY2hwYXNzd2QK";
const URL_PASSWORD: &str = "password-in-a-url";
const CEPH_KEY: &str = "AQAAAAAAAAAAABAANoRealCephKeyAtAllAAAA==";

fn text(value: &Value) -> String {
    value.as_str().unwrap().into()
}

/// Runs an asynchronous command, and returns the job's id and result.
fn finish(cloud: &Cloud, words: &[&str]) -> (String, Value) {
    let job = format!("jobid={}", text(&cloud.api(words)["jobid"]));
    loop {
        let answer = cloud.api(&["queryAsyncJobResult", &job]);
        if answer["jobstatus"] != 0 {
            assert_eq!(answer["jobstatus"], 1, "{answer}");
            return (job, answer["jobresult"].clone());
        }
    }
}

/// The secrets that every release can store, and the parameters with which they are read back.
pub(crate) struct Stored {
    secrets: Vec<String>,
    url: String,
    vm: String,
    job: String,
}

impl Stored {
    pub(crate) fn create(cloud: &Cloud) -> Self {
        let id = |command, key: &str| text(&cloud.api(&[command])[key][0]["id"]);
        let zone = format!("zoneid={}", id("listZones", "zone"));
        let url = format!("http://user:{URL_PASSWORD}@127.0.0.1:{}/a.qcow2", free_ports(1).unwrap().start);
        let template = ["name=private", "displaytext=a", "format=QCOW2", "hypervisor=KVM"];
        cloud.api(&[&["registerTemplate", &zone, &format!("url={url}")], &template[..]].concat());

        let hello = eventually("the template hello is ready", || {
            let ready = cloud.api(&["listTemplates", "templatefilter=all", "name=hello", "isready=true"]);
            ready["template"][0]["id"].as_str().map(|id| format!("templateid={id}"))
        });
        let offering = format!("serviceofferingid={}", id("listServiceOfferings", "serviceoffering"));
        let user_data = format!("userdata={USER_DATA}");
        let deploy =
            ["deployVirtualMachine", &zone, &hello, &offering, &user_data, "startvm=false", "name=web"];
        let vm = text(&finish(cloud, &deploy).1["virtualmachine"]["id"]);
        // This command stores its result, which contains the user data.
        let (job, _) = finish(cloud, &["scaleVirtualMachine", &format!("id={vm}"), &offering]);

        let person =
            ["username=ada", "password=example-password", "firstname=a", "lastname=a", "email=a@example.org"];
        let account = cloud.api(&[&["createAccount", "accounttype=0"], &person[..]].concat());
        let user = format!("id={}", text(&account["account"]["user"][0]["id"]));
        let mut secrets = vec![
            USER_DATA.into(),
            URL_PASSWORD.into(),
            text(&cloud.api(&["registerUserKeys", &user])["userkeys"]["secretkey"]),
            text(&cloud.api(&["login", person[0], person[1]])["sessionkey"]),
        ];
        secrets
            .extend(cloud.environment().into_iter().filter(|it| it.0 == "CLOUDSTACK_SECRET").map(|it| it.1));
        Self { secrets, url, vm, job }
    }

    pub(crate) fn assert_readable(&self, cloud: &Cloud) {
        let data = cloud.api(&["getVirtualMachineUserData", &format!("virtualmachineid={}", self.vm)]);
        assert_eq!(data["virtualmachineuserdata"]["userdata"], USER_DATA);
        let result = cloud.api(&["queryAsyncJobResult", &self.job]);
        assert_eq!(result["jobresult"]["virtualmachine"]["userdata"], USER_DATA);
        let templates = cloud.api(&["listTemplates", "templatefilter=all", "name=private"]);
        assert_eq!(templates["template"][0]["url"], self.url);
        let user = cloud.api(&["listUsers", "listall=true", "username=ada"]);
        let keys = cloud.api(&["getUserKeys", &format!("id={}", text(&user["user"][0]["id"]))]);
        assert_eq!(keys["userkeys"]["secretkey"], self.secrets[2]);
    }

    fn found_in(&self, haystack: &str) -> Vec<&String> {
        self.secrets.iter().filter(|secret| haystack.contains(*secret)).collect()
    }
}

/// Returns the contents of all files below a directory.
pub(crate) fn files(directory: &Path) -> String {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: &Path| {
        let bytes = fs::read(path).unwrap();
        // Transaction logs are preallocated with zeros.
        let chunks = bytes.chunks(4096).take_while(|chunk| **chunk != [0; 4096]);
        String::from_utf8_lossy(&chunks.collect::<Vec<_>>().concat()).into_owned()
    };
    paths.map(|path| if path.is_dir() { files(&path) } else { read(&path) }).collect()
}

/// Returns the data of all znodes.
pub(crate) async fn znodes(store: &Store) -> String {
    let (client, mut level, mut all) = (store.client(), vec![String::from("/")], String::new());
    while !level.is_empty() {
        let read = |path: String| (client.get(&path).send(), client.children(&path).send(), path);
        for (data, children, path) in Vec::from_iter(level.drain(..).map(read)) {
            // Locks come and go.
            let (Ok((data, _)), Ok(children)) = (data.await, children.await) else { continue };
            all += &String::from_utf8_lossy(&data);
            level.extend(children.iter().map(|child| format!("{}/{child}", path.trim_end_matches('/'))));
        }
    }
    all
}

fn status(cloud: &Cloud) -> Value {
    cloud.api(&["listConfigurations", "name=secrets.status"])["configuration"][0]["value"].clone()
}

#[test]
fn new_cloud_writes_no_secret_to_its_log_files_and_works_from_a_copy() {
    let data = tempfile::tempdir().unwrap();
    let [first, copy] = ["first", "copy"].map(|name| data.path().join(name));
    let cloud = Cloud::start(&first);
    let mut stored = Stored::create(&cloud);
    let zone = format!("zoneid={}", text(&cloud.api(&["listZones"])["zone"][0]["id"]));
    let upload = ["uploadVolume", &zone, "name=upload", "format=QCOW2", &format!("url={}", stored.url)];
    cloud.api(&upload);
    cloud.line_ok("start web");
    cloud.line_ok("stop web");
    let root = cloud.api(&["listVolumes", "type=ROOT"]);
    let root = format!("id={}", text(&root["volume"][0]["id"]));
    let download = finish(&cloud, &["extractVolume", &zone, &root, "mode=HTTP_DOWNLOAD"]).1;
    let token = text(&download["volume"]["url"]).rsplit('/').nth(1).unwrap().to_owned();
    assert!(token.len() >= 64);
    cloud.api(&[
        "createStoragePool",
        &zone,
        "name=ceph",
        &format!("url=rbd://corral:{CEPH_KEY}@127.0.0.1:{}/vms", free_ports(1).unwrap().start),
    ]);
    stored.secrets.extend([token, CEPH_KEY.into()]);
    assert_eq!(status(&cloud), "sealed");
    assert!(cloud.end("TERM"));

    let records = files(&first.join("records"));
    assert!(records.contains("a@example.org"), "the search does not see the records");
    assert_eq!(stored.found_in(&records), Vec::<&String>::new());
    // The URL does not show the stored token.
    assert!(records.contains(r#"{"token":"sealed:"#) && records.contains(r#","token":"sealed:"#));

    fs::create_dir(&copy).unwrap();
    let restore =
        Command::new("cp").arg("-r").args(["records", "corral.key"]).arg(&copy).current_dir(&first).status();
    assert!(restore.unwrap().success());
    stored.assert_readable(&Cloud::start_with(&copy, |up| up.args(["--pretend", "--only", "api"])));
}

// Test tags: suite=upgrade
mod upgrade {
    use super::*;
    use crate::upgrade::{TestCloud, Version};

    #[test]
    #[ignore = "needs the binary of the previous release"]
    fn secrets_that_the_previous_release_stored_at_format_2_are_sealed() {
        let (site, all) = (TestCloud::recorded_by("e200f0f"), "agent,api,controller");
        let stored_text = || site.with_store(async |store| znodes(store).await);
        let cloud = site.start(Version::Old, "0", all);
        // An offline host of the previous release keeps a rollback possible.
        assert!(site.start(Version::Old, "spare", "agent").end("TERM"));
        // The recorded cloud has the names that `Stored` uses.
        cloud.line_ok("rm web");
        let ada = cloud.api(&["listUsers", "listall=true", "username=ada"]);
        cloud.api(&["updateUser", &format!("id={}", text(&ada["user"][0]["id"])), "username=recorded"]);
        let stored = Stored::create(&cloud);
        assert_eq!(stored.found_in(&stored_text()).len(), stored.secrets.len());
        assert!(cloud.end("TERM"));

        // Without a controller, the sealing cannot start before the crash.
        let cloud = site.start(Version::New, "0", "agent,api");
        assert_eq!(status(&cloud), "sealing");
        stored.assert_readable(&cloud);
        cloud.end("KILL");

        let cloud = site.start(Version::New, "0", all);
        eventually("the secrets are sealed", || (status(&cloud) == "sealed").then_some(()));
        assert_eq!(stored.found_in(&stored_text()), Vec::<&String>::new());
        stored.assert_readable(&cloud);
        assert!(cloud.end("TERM"));

        let cloud = site.start(Version::Old, "0", all);
        stored.assert_readable(&cloud);
        cloud.line_ok("start web");
    }
}
