//! Tests of the command line without a cluster: invalid input, and the explanations of errors.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn carillon(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_carillon"));
    command
        .args(arguments)
        .env_remove("CARILLON_CA")
        .env_remove("CARILLON_ENDPOINTS")
        .env_remove("CARILLON_LOG")
        .env_remove("CARILLON_NODE_BIN")
        .env_remove("CARILLON_TOKEN_FILE");
    command
}

fn run(command: &mut Command) -> (Output, String, String) {
    let output = command.output().expect("it runs");
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let err = String::from_utf8_lossy(&output.stderr).into_owned();
    (output, out, err)
}

struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Self {
        let random: u64 = rand::random();
        Self(std::env::temp_dir().join(format!("carillon-command-{name}-{random:x}")))
    }

    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Returns a base for the ports of three nodes at which no process listens: nine ports in three
/// rows.
fn free_port_base() -> u16 {
    for base in (20_000..60_000).step_by(310) {
        let free = (1..=3u16)
            .flat_map(|id| [base + id, base + 100 + id, base + 200 + id])
            .all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
        if free {
            return base;
        }
    }
    panic!("no free ports");
}

/// Returns an address at which no process listens.
fn unused_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.local_addr().expect("bound").to_string()
}

fn dev(binary: &str, scratch: &Scratch, base: u16) -> Command {
    let mut command = carillon(&["dev", "--data"]);
    command
        .arg(scratch.path())
        .args(["--port-base", &base.to_string()])
        .env("CARILLON_NODE_BIN", binary);
    command
}

#[test]
fn unreachable_cluster_error_has_advice() {
    let endpoint = unused_address();
    let send = ["send", "--as", "alice", "--to", "bob", "hi", "--endpoint"];
    let (output, out, err) = run(carillon(&send).arg(&endpoint));
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(out, "");
    for part in [
        "error: cannot send to direct:alice,bob",
        "Connection refused",
        &endpoint,
        "carillon dev",
    ] {
        assert!(err.contains(part), "{part} in {err}");
    }

    let (output, _, err) = run(carillon(&send).arg(&endpoint).args(["-o", "json"]));
    assert_eq!(output.status.code(), Some(1));
    let value: serde_json::Value = serde_json::from_str(&err).expect("JSON");
    assert_eq!(value["error"]["what"], "cannot send to direct:alice,bob");
}

#[test]
fn rejects_invalid_command_lines() {
    for arguments in [
        &["send", "--as", "alice", "hi"][..],
        &["send", "--to", "bob", "hi"],
        &["history", "--as", "a", "--with", "b", "-n", "501"],
        &["dev", "--nodes", "10"],
        &["admin", "transfer-leader", "1"],
        &["fly"],
    ] {
        let (output, _, err) = run(&mut carillon(arguments));
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {err}");
    }
    let bad = ["admin", "status", "--endpoint", "https://a:1"];
    let (output, _, err) = run(&mut carillon(&bad));
    assert_eq!(output.status.code(), Some(1));
    assert!(err.contains("trusted CAs"), "{err}");
}

#[test]
fn call_errors_list_the_valid_names() {
    for (arguments, parts) in [
        (&["Connect"][..], ["no unary method", "BanUser, BlockUser"]),
        (&["ListPins", "{"], ["not JSON", "single quotes"]),
        (
            &["ListPins", r#"{"id": 1}"#],
            ["no field \"id\"", "page_size"],
        ),
        (
            &["SendMessage", r#"{"content": {"styles": [{"fat": 1}]}}"#],
            ["TextStyle has no field", "length"],
        ),
        (
            &["UpdateMember", r#"{"role": "admin"}"#],
            ["no value \"admin\"", "MEMBER_ROLE_ADMIN"],
        ),
        (
            &["--as", "al", "PinMessage", r#"{"seq": true}"#],
            ["the field seq of PinMessageRequest", "invalid type"],
        ),
        (&["listpin"], ["no unary method", "use ListPins"]),
        (&["Chat.ListPins"], ["needs a user", "add --as"]),
        (&["ListPins"], ["needs a user", "add --as"]),
        (&["--as", "al", "GetUsers"], ["backend", "remove --as"]),
        (
            &["GetUsers", "--token-file", "secret"],
            ["--token-file", "encrypted connection"],
        ),
    ] {
        let (output, out, err) = run(carillon(&["call"]).args(arguments));
        assert_eq!((output.status.code(), out.as_str()), (Some(1), ""), "{err}");
        assert!(parts.iter().all(|part| err.contains(part)), "{err}");
    }
}

#[test]
fn api_key_create_prints_only_the_secret_on_stdout() {
    let create = ["api-key", "create", "billing", "--scope", "chat.write"];
    let (output, out, err) = run(&mut carillon(&create));
    assert!(output.status.success(), "{err}");
    assert_eq!(out.lines().count(), 1, "{out}");
    assert!(err.contains("[[keys]]"), "{err}");
}

#[test]
fn api_key_create_writes_restrictions_into_the_entry() {
    let line = "api-key create bot --scope chat.write --expires-in 90d \
                --for-user bot-* --for-user ann --for-conversation team";
    let (output, _, err) = run(&mut carillon(&line.split(' ').collect::<Vec<_>>()));
    assert!(output.status.success(), "{err}");
    for part in [
        "\nexpires_at = \"2",
        "\nusers = [\"bot-*\", \"ann\"]",
        "\nconversations = [\"team\"]",
    ] {
        assert!(err.contains(part), "{part} in {err}");
    }
}

#[test]
fn credential_errors_name_their_file_and_its_origin() {
    let scratch = Scratch::new("token");
    std::fs::create_dir_all(scratch.path()).expect("a directory");
    let file = scratch.path().join("accounts.secret");
    let show = ["user", "show", "alice"];
    let unencrypted = run(carillon(&show).env("CARILLON_TOKEN_FILE", &file));
    let encrypted = ["--ca", "system", "--token-file"];
    let missing = run(carillon(&show).args(encrypted).arg(&file));
    std::fs::write(&file, "two words").expect("written");
    let invalid = run(carillon(&show).args(encrypted).arg(&file));
    for ((_, _, err), parts) in [
        (unencrypted, ["CARILLON_TOKEN_FILE", "--ca"]),
        (missing, ["cannot read", "--token-file"]),
        (invalid, ["no valid token", "--token-file"]),
    ] {
        assert!(parts.iter().all(|part| err.contains(part)), "{err}");
        assert!(err.contains("accounts.secret"), "{err}");
    }
}

#[test]
fn dev_reports_missing_node_binary() {
    let scratch = Scratch::new("binary");
    let (output, _, err) = run(&mut dev("/nowhere/carillon-node", &scratch, 7400));
    assert_eq!(output.status.code(), Some(1));
    assert!(err.contains("/nowhere/carillon-node"), "{err}");
    assert!(
        !scratch.path().exists(),
        "the data directory must not exist yet"
    );
}

#[test]
fn dev_reports_failed_node_and_its_log() {
    let scratch = Scratch::new("died");
    let (output, _, err) = run(&mut dev("/bin/false", &scratch, free_port_base()));
    assert_eq!(output.status.code(), Some(1));
    assert!(
        err.contains("exited with code 1 while the cluster was starting"),
        "{err}"
    );
    assert!(err.contains("node.log"), "{err}");
    for id in 1..=3 {
        let config = scratch.path().join(format!("node-{id}/node.toml"));
        assert!(config.is_file(), "{}", config.display());
    }
}

#[test]
fn dev_reports_used_port() {
    let scratch = Scratch::new("port");
    let base = free_port_base();
    let taken = TcpListener::bind(("127.0.0.1", base + 102)).expect("the port was free");
    let (output, _, err) = run(&mut dev("/bin/false", &scratch, base));
    assert_eq!(output.status.code(), Some(1));
    let address = taken.local_addr().expect("bound").to_string();
    assert!(
        err.contains(&format!("node 2 cannot listen on {address}")),
        "{err}"
    );
}
