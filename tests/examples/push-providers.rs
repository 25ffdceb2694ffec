//! The fake providers of notifications, for tests in other languages.
//!
//! It prints one line of JSON with the section `[push]` and a device of each provider. It answers
//! each line of its input with a line that has all requests, and exits at the end of its input.

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use carillon_proto::json::to_value;
use carillon_tests::push::{APP_ID, FakeProviders, KEY_ID, Provider, TEAM_ID};
use serde_json::{Map, Value, json};

fn main() -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let providers = runtime.block_on(FakeProviders::start())?;
    let (mut devices, mut described) = (Vec::new(), Map::new());
    for provider in Provider::ALL {
        let (name, device) = (format!("{provider:?}"), providers.device(provider)?);
        let description = json!({
            "request": to_value(&device.request(&name)),
            "private_key": STANDARD.encode(device.keys.private_key()?),
        });
        described.insert(name.clone(), description);
        devices.push((name, device));
    }
    let apns = json!({
        "url": providers.url(Provider::Apns),
        "ca_file": providers.path("ca.pem"),
        "key_file": providers.path("apns.p8"),
        "key_id": KEY_ID,
        "team_id": TEAM_ID,
        "topic": APP_ID,
    });
    let config = providers.config("");
    println!(
        "{}",
        json!({"config": config, "apns": apns, "devices": described})
    );
    for line in std::io::stdin().lines() {
        line?;
        let mut bodies = Map::new();
        for (name, device) in &devices {
            let received = device.received();
            let encoded = received.iter().map(|one| STANDARD.encode(&one.body));
            bodies.insert(name.clone(), encoded.collect::<Value>());
        }
        println!(
            "{}",
            json!({"bodies": bodies, "violations": providers.violations()})
        );
    }
    Ok(())
}
