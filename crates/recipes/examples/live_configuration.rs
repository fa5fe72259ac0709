//! An example of live configuration. Workers watch a znode, apply each change immediately and ignore invalid
//! values. Two administrators update the value without overwriting each other's changes.
//!
//! `cargo run -p zabra-recipes --example live_configuration [hosts]`

#![expect(clippy::print_stdout, reason = "examples print their results")]

mod server;

use std::error::Error;

use bytes::Bytes;
use zabra_client::Client;
use zabra_recipes::configuration::{BadValue, Configuration, ConfigurationState, Json, Value};

const WORKERS: usize = 3;

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Settings {
    threads: u32,
    greeting: String,
}

/// A wrapper that validates the settings when they are decoded, so that every reader rejects invalid values.
#[derive(Clone, Debug)]
struct Checked(Settings);

impl Value for Checked {
    fn read(data: &Bytes) -> Result<Self, BadValue> {
        let Json(settings) = Json::<Settings>::read(data)?;
        if settings.threads == 0 {
            return Err(BadValue("threads must be at least 1".to_owned()));
        }
        Ok(Self(settings))
    }

    fn write(&self) -> Result<Bytes, BadValue> {
        Json(self.0.clone()).write()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (hosts, _server) = server::hosts().await?;
    let path = server::unique_path("settings");
    let client = Client::connect(&hosts).await?;
    let admin = Configuration::<Checked>::open(&client, &path).await?;
    admin.create(&Checked(Settings { threads: 4, greeting: "hello".to_owned() })).await?;

    let mut workers = Vec::new();
    for number in 0..WORKERS {
        let client = Client::connect(&hosts).await?;
        let settings = Configuration::<Checked>::open(&client, &path).await?;
        workers.push(tokio::spawn(async move {
            let mut changes = settings.changes();
            let mut state = Some(settings.state());
            while let Some(now) = state {
                match &now {
                    ConfigurationState::Valid(value) => {
                        let Checked(settings) = &*value.value;
                        println!("worker {number}: version {}: {settings:?}", value.version);
                        if settings.greeting == "goodbye" {
                            return client.close().await;
                        }
                    }
                    ConfigurationState::Invalid { version, reason, .. } => {
                        println!(
                            "worker {number}: version {version} is invalid ({reason}); keeping the previous settings"
                        );
                    }
                    _ => println!("worker {number}: nothing is configured"),
                }
                state = changes.next().await;
            }
            Ok(())
        }));
    }

    // Two concurrent updates: each is applied on top of the other's result.
    let more_threads =
        admin.update(|Checked(old)| Checked(Settings { threads: old.threads * 2, ..old.clone() }));
    let louder = admin
        .update(|Checked(old)| Checked(Settings { greeting: format!("{}!", old.greeting), ..old.clone() }));
    let (more_threads, louder) = tokio::join!(more_threads, louder);
    println!("administrators: versions {} and {}", more_threads?.version, louder?.version);

    println!("writing an invalid value directly to the configuration znode");
    client.set(&path, r#"{"threads":0,"greeting":"oops"}"#).await?;
    admin.set(&Checked(Settings { threads: 1, greeting: "goodbye".to_owned() })).await?;
    for worker in workers {
        worker.await??;
    }
    Ok(())
}
