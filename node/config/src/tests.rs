use crate::*;

const MINIMAL: &str = r#"
    node_id = 1
    cluster_name = "t"
    data_dir = "d"
    [listen]
    client = "127.0.0.1:1"
    peer = "127.0.0.1:2"
    http = "127.0.0.1:3"
    [[initial_peers]]
    node_id = 1
    peer_address = "127.0.0.1:2"
    client_address = "127.0.0.1:1"
    [cluster]
    replication_factor = 1
"#;

fn load(text: &str) -> Result<Config, ConfigError> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("node.toml");
    std::fs::write(&path, text).expect("a file in it");
    Config::load(&path, Mode::Development)
}

#[test]
fn minimal_configuration_is_valid() {
    let config = load(MINIMAL).expect("valid");
    assert_eq!(config.cluster.shards, None);
    assert_eq!(config.raft.heartbeat_interval, Duration::from_millis(150));
}

#[test]
fn tenant_separator_must_fit_ids_that_the_app_assigns() {
    let with = |rest: &str| load(&format!("{MINIMAL}tenant_separator = {rest}"));
    let config = with("'.'").expect("valid");
    assert_eq!(config.cluster.tenancy().separator(), Some('.'));
    for (rest, says) in [
        ("':'", "must be '.'"),
        (
            "'.'\n[auth]\nuser_claim = 'email'",
            "would choose their tenant",
        ),
    ] {
        let error = with(rest).expect_err(rest).to_string();
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn claim_that_users_choose_needs_a_prefix_that_fixes_the_tenant() {
    let warnings = |claim: &str, prefix: &str| {
        let issuer = format!(
            "[[auth.issuers]]\nissuer = 'https://id.example'\naudiences = ['chat']\n\
             user_claim = '{claim}'\nuser_prefix = '{prefix}'"
        );
        let text = format!("{MINIMAL}tenant_separator = '.'\n{issuer}");
        let config: Config = toml::from_str(&text).expect("a configuration");
        let checked = config.validate_tenants().map_err(|error| error.to_string());
        checked.map(|()| config.tenant_warnings().concat())
    };
    assert_eq!(warnings("email", "acme.sso:"), Ok(String::new()));
    assert_eq!(
        warnings("preferred_username", "acme.sso:"),
        Ok(String::new())
    );
    assert!(warnings("email", "sso:").is_err());
    for (claim, prefix, says) in [
        ("preferred_username", "", "may choose their tenant"),
        ("sub", "acme.com.sso:", "of the tenant acme,"),
    ] {
        let warning = warnings(claim, prefix).expect("valid");
        assert!(warning.contains(says), "{warning}");
    }
}

#[test]
fn invalid_backup_name_is_quoted_as_written() {
    let text = format!("{MINIMAL}[restore]\nstore = 'file:///backups'\nbackup = 'x'");
    let error = load(&text).expect_err("no cluster").to_string();
    assert!(error.contains(r#"is "x", must be CLUSTER/NAME"#), "{error}");
}

#[test]
fn default_number_of_shards_depends_on_nodes_and_cores() {
    let mut config = load(MINIMAL).expect("valid");
    for (nodes, cores, shards) in [
        (1, 1, 2),
        (3, 1, 6),
        (3, 5, 6),
        (3, 8, 12),
        (3, 64, 24),
        (1_000, 64, 4_095),
    ] {
        config.worker_threads = cores;
        assert_eq!(config.initial_shards(nodes), shards, "{nodes} x {cores}");
    }
    config.cluster.shards = Some(16);
    assert_eq!(config.initial_shards(3), 16);
}

const JOINING: &str = r#"
    cluster_name = "t"
    data_dir = "d"
    [listen]
    client = "127.0.0.1:1"
    peer = "127.0.0.1:2"
    http = "127.0.0.1:3"
    [join]
    peers = ["127.0.0.1:9"]
    token = "secret"
"#;

#[test]
fn joining_node_has_no_configured_id() {
    let config = load(JOINING).expect("valid");
    assert_eq!(config.join.expect("a join section").peers, ["127.0.0.1:9"]);
    for (with, without, field) in [
        ("node_id = 4\n", "", "join"),
        ("", r#"peers = ["127.0.0.1:9"]"#, "join"),
        ("", r#"token = "secret""#, "join"),
    ] {
        let text = format!("{with}{}", JOINING.replace(without, ""));
        let error = load(&text).expect_err("rejected");
        let text = format!("{error} {:?}", std::error::Error::source(&error));
        assert!(text.contains(field), "{text}");
    }
    let empty = JOINING.replace("secret", "");
    let error = load(&empty).expect_err("no token").to_string();
    assert!(error.contains("join.token"), "{error}");
    for weight in [0, 10_001] {
        let text = format!("{JOINING}[placement]\nweight = {weight}\n");
        let error = load(&text).expect_err("no weight").to_string();
        assert!(error.contains("placement.weight"), "{error}");
    }
}

#[test]
fn public_address_has_a_port_and_no_scheme() {
    let with = |line: &str| load(&format!("{JOINING}[advertise]\n{line}\n"));
    with("public_client = 'chat-0.example.com:443'").expect("valid");
    with("public_client = '[::1]:7400'").expect("valid");
    for line in [
        "public_client = 'http://a:1'",
        "public_client = 'a'",
        "public_client = 'me@a:1'",
        "public_web = 'a:1'",
    ] {
        let error = with(line).expect_err(line).to_string();
        assert!(error.contains("advertise.public_"), "{error}");
    }
}

#[test]
fn rejects_unknown_configuration_fields() {
    let error = load(&format!("surprise = 1\n{MINIMAL}")).expect_err("unknown field");
    let reason = std::error::Error::source(&error).map(ToString::to_string);
    assert!(
        reason.is_some_and(|reason| reason.contains("surprise")),
        "{error}"
    );
}

#[test]
fn retained_bytes_are_no_option() {
    let config = load(&format!("{MINIMAL}[log]\nflush_after_bytes = 1")).expect("valid");
    assert_eq!(config.log.retained_bytes_max, 16 << 20);
    assert!(load(&format!("{MINIMAL}[log]\nretained_bytes_max = 1")).is_err());
}

#[test]
fn environment_overrides_configuration_fields() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("node.toml");
    std::fs::write(&path, MINIMAL).expect("a file in it");
    let load = |pairs: &[(&str, &str)]| {
        let pairs = pairs.iter();
        let pairs = pairs.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let environment = config::Environment::with_prefix(ENVIRONMENT_PREFIX);
        let config = Config::read(&path, environment.source(Some(pairs.collect())))?;
        config.validate(Mode::Development).map(|()| config)
    };
    let config = load(&[
        ("CARILLON_NODE__LISTEN__CLIENT", "127.0.0.1:7"),
        ("CARILLON_NODE__RAFT__HEARTBEAT_INTERVAL", "20ms"),
        ("CARILLON_NODE__CLIENTS__CONNECTIONS_MAX", "9"),
        ("CARILLON_NODE__CLUSTER_NAME", "other"),
        (
            "CARILLON_NODE__CLIENTS__RESERVED_KINDS",
            r#"["direct", "posts"]"#,
        ),
        (
            "CARILLON_NODE__CLIENTS__LIMITS",
            r#"[{user = "bot", sends_per_s = 200}]"#,
        ),
        ("CARILLON_NODE__LISTEN__HTTP", "[::1]:9"),
        ("UNRELATED__LISTEN__PEER", "127.0.0.1:8"),
    ])
    .expect("valid");
    assert_eq!(config.listen.client.port(), 7);
    assert_eq!(config.listen.peer.port(), 2);
    assert_eq!(config.raft.heartbeat_interval, Duration::from_millis(20));
    assert_eq!(config.clients.connections_max(), 9);
    assert_eq!(config.cluster_name, "other");
    assert_eq!(config.clients.reserved_kinds.len(), 2);
    assert_eq!(config.clients.limits.len(), 1);
    assert_eq!(config.listen.http.port(), 9, "an address is no list");
    assert!(load(&[("CARILLON_NODE__RAFT__SURPRISE", "1")]).is_err());
    let error = load(&[("CARILLON_NODE__CLIENTS__HEARTBEAT", "0s")]).expect_err("too short");
    assert!(error.to_string().contains("clients.heartbeat"), "{error}");
}

#[test]
fn only_a_new_cluster_needs_a_peer_for_each_replica() {
    let text = MINIMAL.replace("replication_factor = 1", "replication_factor = 3");
    let config = load(&text).expect("valid for an existing cluster");
    let error = config.validate_new_cluster().expect_err("one initial peer");
    assert!(error.to_string().contains("replication_factor"), "{error}");
}

#[test]
fn rejects_invalid_configuration() {
    for (from, to, field) in [
        (
            "node_id = 1\n    cluster",
            "node_id = 2\n    cluster",
            "initial_peers",
        ),
        (
            "replication_factor = 1",
            "replication_factor = 8",
            "replication_factor",
        ),
        (
            "127.0.0.1:1\"\n    peer",
            "10.0.0.1:1\"\n    peer",
            "listen.client",
        ),
        (
            "[cluster]",
            "[store]\nmemtable_bytes = 1000\n[cluster]",
            "store.memtable_bytes",
        ),
        ("[cluster]", "[log]\nsegment_bytes = 1000\n[cluster]", "log"),
        (
            "[cluster]",
            "[clients]\nsession_queue_bytes_max = 0\n[cluster]",
            "clients.session_queue_bytes_max",
        ),
        (
            "[cluster]",
            "[clients]\nheartbeat = \"0s\"\n[cluster]",
            "clients.heartbeat",
        ),
        (
            "[cluster]",
            "[logging]\nfilter = \"a=b=c\"\n[cluster]",
            "logging.filter",
        ),
        (
            "[cluster]",
            "[tracing]\nsample_ratio = 1.5\n[cluster]",
            "tracing.sample_ratio",
        ),
        (
            "[cluster]",
            "[tracing]\notlp_endpoint = \"https://collector:4317\"\n[cluster]",
            "tracing.otlp_endpoint",
        ),
        (
            "[cluster]",
            "[tracing]\notlp_endpoint = \"collector:4317\"\n[cluster]",
            "tracing.otlp_endpoint",
        ),
    ] {
        let text = MINIMAL.replacen(from, to, 1);
        assert_ne!(text, MINIMAL, "the case for {field} changes something");
        let error = load(&text).expect_err(field);
        assert!(error.to_string().contains(field), "{error}");
    }
}

#[test]
fn reads_zone_of_host_from_zones_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let zones = folder.path().join("zones");
    std::fs::write(&zones, "h1 a\nh10 b\nh2 c d\n").expect("written");
    let with = |lines: &str| load(&format!("{MINIMAL}\n[placement]\n{lines}"));
    let file = format!("zones_file = {zones:?}\n");
    for (host, zone) in [("h1", "a"), ("h10", "b"), ("h2", "c d")] {
        let config = with(&format!("{file}host = {host:?}")).expect("valid");
        assert_eq!(config.placement.zone, zone);
    }
    for (lines, says) in [
        (format!("{file}host = \"h3\""), "no line for host h3"),
        (file.clone(), "needs placement.host"),
        ("host = \"h1\"".to_owned(), "needs placement.zones_file"),
        (
            format!("{file}host = \"h1\"\nzone = \"a\""),
            "cannot be used with",
        ),
        (
            "zones_file = \"/nowhere\"\nhost = \"h1\"".to_owned(),
            "cannot read",
        ),
    ] {
        let error = with(&lines).expect_err("rejected").to_string();
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn errors_do_not_repeat_secrets() {
    for (lines, says) in [
        ("[join]\ntoken = s3cret", "at line 15"),
        ("[join]\ntoken = \"s3cret", "at line 15"),
        ("[clients]\nsessions_max = \"s3cret\"", "sessions_max"),
        (
            "[webhooks]\nurl = \"https://me:s3cret@host\"\nsecret_file = \"/s\"",
            "webhooks.url",
        ),
        ("[cold]\nstore = \"https://me:s3cret@host\"", "cold.store"),
        ("[logging]\nformat = \"s3cret\"", "logging.format"),
        ("[clients]\nlimits = [\"s3cret\"]", "limits"),
        ("[clients]\nheartbeat = \"s3cret\"", "heartbeat"),
        ("[tracing]\notlp_endpoint = \"me:s3cret@host\"", "otlp"),
    ] {
        let error = load(&format!("{}\n{lines}", MINIMAL.trim())).expect_err("rejected");
        let error = format!("{error:?}");
        assert!(error.contains(says) && !error.contains("s3cret"), "{error}");
    }
}

#[test]
fn encryption_that_would_not_work_names_its_field() {
    let with = |section: &str, encryption: &str| {
        load(&format!(
            "{MINIMAL}\n{section}\nencryption = {{ {encryption} }}"
        ))
    };
    let (media, cold) = ("[media]\nstore = 's3://a/b'", "[cold]\nstore = 's3://a/c'");
    for section in [media, cold, "[backups]"] {
        with(section, "mode = 's3'").expect(section);
        with(section, "mode = 'kms', kms_key_id = 'alias/a'").expect(section);
        with(section, "mode = 'sse-c'").expect_err(section);
    }
    for (section, encryption, field) in [
        (media, "mode = 's3', kms_key_id = 'a'", "media.encryption"),
        (
            "[cold]\nstore = 'gs://a/b'",
            "mode = 's3'",
            "cold.encryption",
        ),
        (
            "[backups]",
            "mode = 'kms', kms_key_id = 'a b'",
            "backups.encryption",
        ),
    ] {
        let error = with(section, encryption).expect_err(field).to_string();
        assert!(error.contains(field), "{error}");
    }
}

#[test]
fn declared_attributes_keep_their_names_and_are_checked() {
    let declared = |lines: &str| load(&format!("{MINIMAL}\n[search.attributes]\n{lines}"));
    let config = declared("'shop.orderId' = 'number'").expect("valid");
    let expected = [("shop.orderId".to_owned(), AttributeType::Number)];
    let attributes = config.search.expect("configured").attributes;
    assert_eq!(Vec::from_iter(attributes), expected);
    let many = Vec::from_iter((0..33).map(|number| format!("a{number} = 'text'"))).join("\n");
    for lines in ["price = 'float'", "'a=b' = 'text'", many.as_str()] {
        assert!(declared(lines).is_err(), "{lines}");
    }
}

#[test]
fn search_languages_need_a_stemmer() {
    let languages = |line: &str| {
        let config = load(&format!("{MINIMAL}\n[search]\n{line}"));
        config.map(|config| config.search.expect("configured").languages)
    };
    assert_eq!(languages("").expect("valid"), ["english"]);
    assert!(languages("languages = []").expect("valid").is_empty());
    let unknown = languages("languages = ['german', 'klingon']").expect_err("no stemmer");
    let unknown = unknown.to_string();
    assert!(
        unknown.contains("klingon") && unknown.contains("french"),
        "{unknown}"
    );
}

#[test]
fn caches_and_streams_fit_under_memory_limit() {
    const MIB: usize = 1 << 20;
    let fitted = |memory_mib: usize| {
        let mut config = load(&format!("{MINIMAL}\n[search]")).expect("valid");
        config.fit_default_caches(Some((memory_mib * MIB) as u64), None);
        config.fit_memory((memory_mib * MIB) as u64);
        config
    };
    for memory_mib in [256, 512, 1_024, 2_048, 3_072, 8_192, 65_536] {
        let Config {
            log,
            store,
            search,
            clients,
            ..
        } = fitted(memory_mib);
        let bytes = log.memory_bytes_max
            + store.block_cache_bytes()
            + 3 * store.memtable_bytes
            + store.shard_cache_bytes()
            + store.list_cache_bytes()
            + search.expect("configured").memory_bytes
            + clients.sessions_max() * (46 << 10);
        // An idle node takes 72 MiB.
        assert!(bytes / MIB + 72 < memory_mib, "{bytes} of {memory_mib} MiB");
    }
}

#[test]
fn caches_grow_with_a_limit_or_a_budget_unless_configured() {
    let caches_mib = |before: &str, store: &str, limit_gib: Option<u64>| {
        let mut config = load(&format!("{before}\n{MINIMAL}\n[store]\n{store}")).expect("valid");
        let limit_bytes = limit_gib.map(|gib| gib << 30);
        config.fit_default_caches(limit_bytes, Some(32 << 30));
        if let Some(limit_bytes) = limit_bytes {
            config.fit_memory(limit_bytes);
        }
        let store = config.store;
        [store.block_cache_bytes(), store.shard_cache_bytes()].map(|bytes| bytes >> 20)
    };
    let budget = |gib: u64| format!("memory_budget_bytes = {}", gib << 30);
    let (defaults, of_8_gib) = ([256, 192], [1_024, 1_420]);
    assert_eq!(caches_mib("", "", None), defaults);
    assert_eq!(caches_mib("", "", Some(1)), [128, 128]);
    assert_eq!(caches_mib("", "", Some(2)), defaults);
    assert_eq!(caches_mib("", "", Some(8)), of_8_gib);

    assert_eq!(caches_mib(&budget(8), "", None), of_8_gib);
    assert_eq!(caches_mib(&budget(8), "", Some(16)), of_8_gib);
    assert_eq!(caches_mib(&budget(16), "", Some(8)), of_8_gib);
    assert_eq!(caches_mib(&budget(1), "", Some(8)), defaults);
    assert_eq!(caches_mib(&budget(900), "", None), [4_096, 6_336]);

    let configured = "block_cache_bytes = 67108864";
    assert_eq!(caches_mib("", configured, Some(8)), [64, 1_420]);
}

#[test]
fn stream_limits_follow_the_memory_unless_configured() {
    let limits = |clients: &str, machine_gib: u64, limit_gib: Option<u64>| {
        let mut config = load(&format!("{MINIMAL}\n[clients]\n{clients}")).expect("valid");
        config.fit_default_streams(machine_gib << 30);
        if let Some(limit_gib) = limit_gib {
            config.fit_memory(limit_gib << 30);
        }
        let clients = config.clients;
        (clients.connections_max(), clients.sessions_max())
    };
    assert_eq!(limits("", 2, None), (19_945, 19_945));
    assert_eq!(limits("", 16, None), (179_511, 179_511));
    assert_eq!(limits("", 256, None), (500_000, 500_000));
    assert_eq!(limits("", 256, Some(16)), (179_511, 179_511));

    let configured = "connections_max = 100\nsessions_max = 900000";
    assert_eq!(limits(configured, 2, None), (100, 900_000));
    assert_eq!(limits(configured, 256, Some(16)), (100, 179_511));
}

#[test]
fn probes_need_no_zones_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("node.toml");
    let placement = "[placement]\nzones_file = \"/nowhere\"\nhost = \"h1\"";
    std::fs::write(&path, format!("{MINIMAL}\n{placement}")).expect("written");
    Config::load_without_zone(&path, Mode::Development).expect("valid");
}

#[test]
fn only_development_mode_works_without_certificates() {
    let folder = tempfile::tempdir().expect("a folder");
    let load = |text: &str, mode| {
        let path = folder.path().join("node.toml");
        std::fs::write(&path, text).expect("written");
        Config::load(&path, mode)
            .map(drop)
            .map_err(|error| error.to_string())
    };
    let tls = "[tls]\nca = \"ca\"\ncertificate = \"c\"\nkey = \"k\"\n";
    let auth = "[auth]\njwks = \"j\"\n";
    let secured = format!("{MINIMAL}{tls}{auth}");
    let open = secured.replace("127.0.0.1:1\"", "0.0.0.0:1\"");
    assert_ne!(open, secured);
    let exposed = |text: &str| text.replace("[listen]", "[listen]\nexpose_dev = true");
    let open_client = exposed(&MINIMAL.replace("127.0.0.1:1\"", "0.0.0.0:1\""));
    load(&open_client, Mode::Development).expect("valid on request");
    load(&format!("{MINIMAL}{auth}"), Mode::Development).expect("tokens without TLS");
    for (text, mode, says) in [
        (MINIMAL.to_owned(), Mode::Production, "tls: is missing"),
        (
            format!("{MINIMAL}{tls}"),
            Mode::Development,
            "tls: is not used in development",
        ),
        (
            MINIMAL.replace("127.0.0.1:1\"", "0.0.0.0:1\""),
            Mode::Development,
            "listen.client: 0.0.0.0:1 is not a loopback address",
        ),
        (
            open_client.replace("127.0.0.1:2\"", "0.0.0.0:2\""),
            Mode::Development,
            "listen.peer: 0.0.0.0:2 is not a loopback address",
        ),
        (
            exposed(&secured),
            Mode::Production,
            "listen.expose_dev: is only for development",
        ),
        (
            secured.replace("cluster_name = \"t\"", "cluster_name = \"a b\""),
            Mode::Production,
            "cluster_name: must be letters",
        ),
    ] {
        let error = load(&text, mode).expect_err("rejected");
        assert!(error.contains(says), "{error}");
    }
    load(&open, Mode::Production).expect("any address");
    load(
        &open.replace(auth, "[auth]\napi_keys = \"s\"\n"),
        Mode::Production,
    )
    .expect("valid");
    load(&open.replace(auth, ""), Mode::Production).expect("valid without credentials for clients");
    load(MINIMAL, Mode::Development).expect("valid");
}
