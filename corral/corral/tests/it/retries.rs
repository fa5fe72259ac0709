//! Requests that get no response, as `docs/corral/api-clients.md` describes them.
//!
//! Test tags: suite=retries

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use corral_model::{JobId, JobOutcome};
use corral_store::StateCache;
use serde_json::Value;
use zabra_testkit::free_ports;

use crate::cloud::{Cloud, corral};

const DEPLOYMENTS: usize = 100;

/// The number of deployments that begin just before each kill.
const BATCH: usize = 4;

/// How long one request may be repeated, and how long one job may take.
const PATIENCE: Duration = Duration::from_secs(180);

/// Returns the required parameters of `deployVirtualMachine`, as `NAME=VALUE`.
fn deployment(cloud: &Cloud) -> Vec<String> {
    let id = |words: &[&str], key: &str| {
        repeat("the image is ready", || Some(cloud.api(words)[key][0]["id"].as_str()?.to_owned()))
    };
    vec![
        format!("zoneid={}", id(&["listZones"], "zone")),
        format!("templateid={}", id(&["listTemplates", "templatefilter=executable"], "template")),
        format!("serviceofferingid={}", id(&["listServiceOfferings", "name=tiny"], "serviceoffering")),
    ]
}

fn repeat<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(start.elapsed() < PATIENCE, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn repeated_request_gets_the_first_answer_and_changes_nothing() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let deploy = format!("api deployVirtualMachine {}", deployment(&cloud).join(" "));
    let request = format!("{deploy} name=web corralrequestid=1");
    let first = cloud.line_ok(&request);
    assert_eq!(cloud.line_ok(&request), first);
    assert!(cloud.line_err(&format!("{deploy} name=db corralrequestid=1")).contains("already used"));
    assert!(cloud.line_err(&format!("{deploy} corralrequestid=")).contains("is empty"));

    // A request that is refused does not use up its ID.
    assert!(cloud.line_err(&format!("{deploy} name=web corralrequestid=2")).contains("already exists"));
    let request = format!("{deploy} corralrequestid=2");
    let answers: BTreeSet<_> = thread::scope(|scope| {
        let attempts = [(); 4].map(|()| scope.spawn(|| cloud.line_ok(&request)));
        attempts.into_iter().map(|attempt| attempt.join().unwrap()).collect()
    });
    assert_eq!(answers.len(), 1);

    drop(cloud);
    let cloud = Cloud::start(data.path());
    assert!(answers.contains(&cloud.line_ok(&request)));
    assert_eq!(cloud.api(&["listVirtualMachines"])["count"], 2);
    assert_eq!(cloud.api(&["listAsyncJobs"])["count"], 2);
    assert_eq!(cloud.api(&["listEvents", "type=VM.CREATE"])["count"], 2);
    assert!(cloud.line_err("api createSSHKeyPair name=a corralrequestid=3").contains("does not support"));
    let user = "api createUser account=admin username=a password=b email=c firstname=d lastname=e";
    assert!(cloud.line_err(&format!("{user} corralrequestid=3")).contains("does not support"));
}

/// A client that sends each attempt to a random API server.
struct Client {
    /// The URL of each server that has not been killed.
    endpoints: Mutex<[Option<String>; 3]>,
    key: String,
    secret: String,
    /// The number of deployment requests that a kill left without a final response.
    unanswered: AtomicUsize,
}

impl Client {
    /// Repeats a request until it gets a response other than the internal error 530.
    fn call(&self, random: &mut fastrand::Rng, command: &str, parameters: &[String]) -> Value {
        let own = [("command", command), ("response", "json"), ("apiKey", &self.key)];
        let pairs = own.into_iter().chain(parameters.iter().map(|pair| pair.split_once('=').unwrap()));
        let mut pairs: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        pairs.push(("signature".into(), corral_api::sign(&pairs, &self.secret)));
        let config = ureq::Agent::config_builder().http_status_as_error(false).proxy(None);
        let agent: ureq::Agent = config.timeout_global(Some(Duration::from_secs(30))).build().into();
        repeat(&format!("{command} is answered"), || {
            let url = self.endpoints.lock().unwrap()[random.usize(..3)].clone()?;
            let sent = agent.post(url).send_form(pairs.iter().map(|(name, value)| (&**name, &**value)));
            let text = sent.and_then(|mut response| response.body_mut().read_to_string()).ok();
            let root = format!("{}response", command.to_lowercase());
            let answer = text.map(|text| serde_json::from_str::<Value>(&text).unwrap()[root].take());
            let answer = answer.filter(|answer| answer["errorcode"] != 530);
            if answer.is_none() && command == "deployVirtualMachine" {
                self.unanswered.fetch_add(1, Ordering::Relaxed);
            }
            answer
        })
    }

    /// Deploys one VM, and returns its finished job. Even numbers use a request ID, and odd ones a name.
    fn deploy(&self, mut random: fastrand::Rng, number: usize, required: &[String]) -> Value {
        let identity = if number.is_multiple_of(2) {
            format!("corralrequestid={number}")
        } else {
            format!("name=vm{number}")
        };
        let parameters = [required, std::slice::from_ref(&identity)].concat();
        let mut answer = self.call(&mut random, "deployVirtualMachine", &parameters);
        // The network can lose a response too.
        while random.u8(..4) == 0 {
            answer = self.call(&mut random, "deployVirtualMachine", &parameters);
        }
        let is_taken = answer["errortext"].as_str().is_some_and(|text| text.contains("already exists"));
        if is_taken && identity.starts_with("name=") {
            answer = repeat("the first attempt's job is listed", || {
                let listed = self.call(&mut random, "listVirtualMachines", std::slice::from_ref(&identity));
                let vm = format!("resourceid={}", listed["virtualmachine"][0]["id"].as_str()?);
                self.call(&mut random, "listAsyncJobs", &[vm])["asyncjobs"].get(0).cloned()
            });
        }
        let job = [format!("jobid={}", answer["jobid"].as_str().unwrap_or_else(|| panic!("{answer}")))];
        repeat("the job finishes", || {
            Some(self.call(&mut random, "queryAsyncJobResult", &job)).filter(|job| job["jobstatus"] != 0)
        })
    }
}

/// The distinct results that each job has had, with the versions of its znode.
type Results = BTreeMap<JobId, Vec<(i32, Option<JobOutcome>)>>;

/// Records every state of a job from its first result on, until the test ends.
async fn record_results(mut cache: StateCache, results: &Mutex<Results>) {
    loop {
        for (id, job) in cache.world_and_mark_seen().jobs.iter() {
            let (mut results, state) = (results.lock().unwrap(), (job.version, job.outcome.clone()));
            let known = results.entry(*id).or_default();
            if (job.outcome.is_some() || !known.is_empty()) && known.last() != Some(&state) {
                known.push(state);
            }
        }
        cache.changed().await.unwrap();
    }
}

// The test restarts a server 25 times, and a kill that loses a write delays its request by ten seconds. A busy machine
// makes the restarts slower and such kills more likely. The test itself fails if a request or job takes three minutes.
// Test tags: timeout=9m
#[test]
#[ignore = "takes over a minute"]
fn hundred_deployments_give_a_hundred_vms_while_controllers_and_api_servers_are_killed() {
    let seed = std::env::var("ZABRA_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = fastrand::Rng::with_seed(seed);
    let home = tempfile::tempdir().unwrap();
    let key = String::from_utf8(corral(Path::new("/")).arg("key").output().unwrap().stdout).unwrap();
    fs::write(home.path().join("key"), &key).unwrap();
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_ports(5).unwrap().start));
    let spawn = |name: &str, options: &[&str]| {
        Cloud::spawn(&home.path().join(name), |up| {
            up.args(["--pretend", "--key"]).arg(home.path().join("key")).args(options)
        })
    };
    // Each process that is killed is an API server, a candidate for controller, and a server of the ensemble.
    let members = addresses.join(",");
    let server = |number: usize| {
        let address = &addresses[number];
        let options =
            format!("--hosts {members} --address {address} --only api,controller --session-timeout 2");
        spawn(&format!("server{number}"), &options.split(' ').collect::<Vec<_>>())
    };
    let mut servers = [0, 1, 2].map(server).map(|server| Some(server.ready()));
    let agents = ["agent0", "agent1"];
    let _agents = agents
        .map(|name| spawn(name, &["--join", &members, "--only", "agent", "--session-timeout", "20"]).ready());
    let variable = |server: &Cloud, name: &str| {
        server.environment().into_iter().find(|(known, _)| known == name).unwrap().1
    };
    let first = servers[0].as_ref().unwrap();
    let required = deployment(first);
    let client = Client {
        endpoints: Mutex::new(
            servers.each_ref().map(|server| Some(variable(server.as_ref()?, "CLOUDSTACK_ENDPOINT"))),
        ),
        key: variable(first, "CLOUDSTACK_KEY"),
        secret: variable(first, "CLOUDSTACK_SECRET"),
        unanswered: AtomicUsize::new(0),
    };

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let store =
        runtime.block_on(crate::encryption::connect(&home.path().join("server0"), &members, key.trim()));
    let cache = runtime.block_on(StateCache::start(&store)).unwrap();
    let results = std::sync::Arc::new(Mutex::new(Results::new()));
    let recorded = results.clone();
    runtime.spawn(async move { record_results(cache, &recorded).await });

    let jobs: Vec<Value> = thread::scope(|scope| {
        let mut deployments = Vec::new();
        for batch in 0..DEPLOYMENTS / BATCH {
            for number in batch * BATCH..(batch + 1) * BATCH {
                let (client, required, random) = (&client, &required, random.fork());
                deployments.push(scope.spawn(move || client.deploy(random, number, required)));
            }
            // Short delays hit the requests, and long ones hit the controller's work.
            let longest_ms = 4 << random.u8(..6);
            thread::sleep(Duration::from_millis(random.u64(..longest_ms)));
            let victim = random.usize(..3);
            servers[victim] = None;
            client.endpoints.lock().unwrap()[victim] = None;
            thread::sleep(Duration::from_millis(random.u64(..500)));
            let restarted = servers[victim].insert(server(victim).ready());
            client.endpoints.lock().unwrap()[victim] = Some(variable(restarted, "CLOUDSTACK_ENDPOINT"));
            // Without a pause, the kills could keep every controller from starting its work.
            if random.bool() {
                repeat("the jobs finish", || deployments.iter().all(|it| it.is_finished()).then_some(()));
            }
        }
        deployments.into_iter().map(|deployment| deployment.join().unwrap()).collect()
    });
    eprintln!("seed {seed}: {} requests got no response", client.unanswered.into_inner());

    let ids = |rows: &[Value], key: &str| -> BTreeSet<String> {
        rows.iter().map(|row| row[key].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(jobs.iter().find(|job| job["jobstatus"] != 1), None);
    let (job_ids, vm_ids) = (ids(&jobs, "jobid"), ids(&jobs, "jobinstanceid"));
    assert_eq!([job_ids.len(), vm_ids.len()], [DEPLOYMENTS; 2]);
    for server in servers.iter().flatten() {
        let list =
            |command, key: &str| server.api(&[command, "pagesize=-1"])[key].as_array().unwrap().clone();
        let listed = repeat("the server has all results", || {
            let listed = list("listAsyncJobs", "asyncjobs");
            (listed.len() >= DEPLOYMENTS && listed.iter().all(|job| job["jobstatus"] != 0)).then_some(listed)
        });
        assert_eq!(ids(&listed, "jobid"), job_ids);
        let vms = list("listVirtualMachines", "virtualmachine");
        assert_eq!((ids(&vms, "id"), ids(&vms, "ipaddress").len()), (vm_ids.clone(), DEPLOYMENTS));
        assert_eq!(ids(&vms, "state"), BTreeSet::from(["Running".to_owned()]));
    }
    repeat("the recorder has all results", || {
        (results.lock().unwrap().values().filter(|states| !states.is_empty()).count() >= DEPLOYMENTS)
            .then_some(())
    });
    assert_eq!(results.lock().unwrap().values().find(|states| states.len() != 1), None);

    // Each VM runs on one host, and was started once.
    let guests = agents.iter().flat_map(|name| {
        let file = fs::read(home.path().join(name).join("pretended.json")).unwrap();
        serde_json::from_slice::<BTreeMap<String, u64>>(&file).unwrap()
    });
    let mut guests: Vec<_> = guests.collect();
    guests.sort();
    assert_eq!(guests, vm_ids.into_iter().map(|id| (id, 1)).collect::<Vec<_>>());
}
