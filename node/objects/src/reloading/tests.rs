//! Tests of credentials directories. They poll by hand, and send no requests.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::Watcher;
use crate::settings::{Settings, Sources};

const ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";

fn write(directory: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        fs::write(directory.join(name), text).unwrap();
    }
}

/// Makes `files` the current version of a Secret, as Kubernetes does.
fn mount(directory: &Path, version: &str, files: &[(&str, &str)]) {
    fs::create_dir(directory.join(version)).unwrap();
    write(&directory.join(version), files);
    std::os::unix::fs::symlink(version, directory.join("..data_tmp")).unwrap();
    fs::rename(directory.join("..data_tmp"), directory.join("..data")).unwrap();
}

/// Sources with the purposes `COLD_` and `BACKUP_`. The first one has the directory.
fn sources(directory: &Path, environment: &[(&str, &str)]) -> Sources {
    let own = [("COLD_CREDENTIALS_DIR", directory.to_str().unwrap())];
    let all = environment.iter().chain(&own);
    let all = all.map(|&(name, value)| (name.to_owned(), value.to_owned()));
    Sources {
        environment: all.collect(),
        purposes: vec!["COLD_".to_owned(), "BACKUP_".to_owned()],
        encryption: Vec::new(),
    }
}

fn watch(directory: &Path) -> Watcher {
    let sources = sources(directory, &[]);
    let settings = sources.read().unwrap();
    Watcher::new("s3://chat", sources, settings)
}

/// The values that a client of S3 gets, in the order of their names.
fn values(settings: &Settings) -> String {
    let set = |mut all: BTreeMap<String, String>, name: String, value: String| {
        all.insert(name, value);
        all
    };
    let all = settings.apply("AWS_", BTreeMap::new(), set);
    all.into_values().collect::<Vec<_>>().join(" ")
}

fn poll(watcher: &mut Watcher) -> Option<String> {
    watcher.poll(|settings| Ok(values(settings)))
}

#[test]
fn files_override_the_variables_of_their_purpose_but_not_of_later_ones() {
    let directory = tempfile::tempdir().unwrap();
    let files = [
        (ID, "id\n"),
        (SECRET, "secret\n"),
        ("AWS_REGION", "cold"),
        ("notes", ""),
    ];
    write(directory.path(), &files);
    let environment = [
        ("AWS_ENDPOINT", "shared"),
        ("AWS_SESSION_TOKEN", "foreign"),
        ("COLD_AWS_ACCESS_KEY_ID", "stale"),
        ("BACKUP_AWS_REGION", "backup"),
    ];
    let settings = sources(directory.path(), &environment).read().unwrap();
    assert_eq!(values(&settings), "id shared backup secret");
}

#[test]
fn key_changes_once_when_kubernetes_replaces_the_secret() {
    let directory = tempfile::tempdir().unwrap();
    mount(directory.path(), "..1", &[(ID, "a"), (SECRET, "1")]);
    let mut watcher = watch(directory.path());
    assert_eq!(poll(&mut watcher), None);
    mount(directory.path(), "..2", &[(ID, "b"), (SECRET, "2")]);
    let changes: Vec<String> = (0..4).filter_map(|_| poll(&mut watcher)).collect();
    assert_eq!(changes, ["b 2"]);
}

#[test]
fn keys_are_not_mixed_when_files_are_written_one_by_one() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), &[(ID, "a"), (SECRET, "1")]);
    let mut watcher = watch(directory.path());
    for file in [(ID, "b"), (SECRET, "2")] {
        write(directory.path(), &[file]);
        assert_eq!(poll(&mut watcher), None);
    }
    assert_eq!(poll(&mut watcher).as_deref(), Some("b 2"));
}

#[test]
fn old_key_stays_while_files_are_invalid() {
    let directory = tempfile::tempdir().unwrap();
    mount(directory.path(), "..old", &[(ID, "a"), (SECRET, "1")]);
    let mut watcher = watch(directory.path());
    let cut = "-----BEGIN CERTIFICATE-----\nMIIB";
    let cases = [
        ("has no file", vec![]),
        ("must have both", vec![(ID, "b")]),
        ("is empty", vec![(ID, "b"), (SECRET, "")]),
        ("one line", vec![(ID, "b\nc"), (SECRET, "2")]),
        ("PEM", vec![(ID, "b"), (SECRET, "2"), ("ca.crt", cut)]),
    ];
    for (number, (problem, files)) in cases.into_iter().enumerate() {
        mount(directory.path(), &format!("..{number}"), &files);
        assert_eq!([poll(&mut watcher), poll(&mut watcher)], [None, None]);
        let error = watcher.previous.clone().err().expect(problem);
        assert!(error.contains(problem), "{error}");
        assert!(error.contains("COLD_CREDENTIALS_DIR"), "{error}");
        assert!(watcher.failed_polls > 0);
    }
    mount(directory.path(), "..new", &[(ID, "b"), (SECRET, "2")]);
    assert_eq!(poll(&mut watcher), None);
    let rejected = watcher.poll(|_| Err::<(), _>(anyhow::anyhow!("no client")));
    assert_eq!(rejected, None);
    let adopted = (0..super::POLLS_PER_ATTEMPT).find_map(|_| poll(&mut watcher));
    assert_eq!(adopted.as_deref(), Some("b 2"));
}

#[test]
fn rejected_keys_are_reported_until_the_store_accepts_them() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), &[(ID, "old"), (SECRET, "old")]);
    let sources = sources(directory.path(), &[]);
    let settings = sources.read().unwrap();
    let mut watcher = Watcher::new("s3://rejecting", sources, settings);
    let is_reported = || {
        carillon_auth::reload::errors()
            .concat()
            .contains("s3://rejecting")
    };

    write(directory.path(), &[(ID, "new"), (SECRET, "new")]);
    for _ in 0..2 {
        assert_eq!(watcher.poll::<()>(|_| anyhow::bail!("rejected")), None);
    }
    assert!(is_reported());
    let adopted = (0..super::POLLS_PER_ATTEMPT).find_map(|_| poll(&mut watcher));
    assert_eq!(adopted.as_deref(), Some("new new"));
    assert!(!is_reported());
}

#[test]
fn later_users_of_a_store_get_the_key_that_the_first_one_has_kept() {
    let directory = tempfile::tempdir().unwrap();
    let open = |store| crate::open_shared(store, sources(directory.path(), &[]));
    write(directory.path(), &[(ID, "a"), (SECRET, "1")]);
    let (first, _) = open("s3://shared/archive").unwrap();

    write(directory.path(), &[(SECRET, "")]);
    let (second, prefix) = open("s3://shared/archive").unwrap();
    assert!(std::sync::Arc::ptr_eq(&first, &second));
    assert_eq!(prefix.as_ref(), "archive");
    open("s3://shared/other").expect_err("it has no key to keep");

    drop((first, second));
    open("s3://shared/archive").expect_err("the client has ended with its last user");
}
