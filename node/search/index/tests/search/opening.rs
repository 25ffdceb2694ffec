//! Opening an index after a crash, and rebuilding a damaged one.

use std::fs;

use carillon_search_index::{Options, SearchError, open};

use crate::{index_of, message, search};

#[test]
fn only_committed_messages_survive_reopening() {
    let directory = tempfile::tempdir().expect("free disk space");
    let options = Options::default();
    let mut opened = open(directory.path(), &options).expect("a new index");
    assert_eq!(opened.writer.watermark().expect("an intact index"), None);
    opened
        .writer
        .put(&[message("a", 1, "one")])
        .expect("free disk space");
    opened.writer.commit(b"\x00first").expect("free disk space");
    opened
        .writer
        .put(&[message("a", 2, "two")])
        .expect("free disk space");
    opened.writer.remove("a", 1).expect("free disk space");
    let busy = open(directory.path(), &options);
    assert!(matches!(busy, Err(SearchError::Busy)));
    drop(opened);

    let opened = open(directory.path(), &options).expect("an intact index");
    assert_eq!(opened.rebuild_reason, None);
    let watermark = opened.writer.watermark().expect("an intact index");
    assert_eq!(watermark.as_deref(), Some(&b"\x00first"[..]));
    assert_eq!(search(&opened.index, "one").total, 1);
    assert_eq!(search(&opened.index, "two").total, 0);
}

#[test]
fn damaged_index_is_rebuilt() {
    let files = {
        let directory = tempfile::tempdir().expect("free disk space");
        index_of(directory.path(), &[message("a", 1, "one")]);
        names(directory.path())
    };
    assert!(files.len() > 5, "{files:?}");
    for number in 0..files.len() {
        for length in [Some(20), None] {
            let directory = tempfile::tempdir().expect("free disk space");
            index_of(directory.path(), &[message("a", 1, "one")]);
            // File names are random, but their extensions, and thus their order, are not.
            let name = &names(directory.path())[number];
            let file = directory.path().join(name);
            if name.ends_with(".lock") || name == ".managed.json" {
                continue;
            }
            match length {
                Some(length) => {
                    let file = fs::File::options()
                        .write(true)
                        .open(&file)
                        .expect("an existing file");
                    file.set_len(length).expect("it can be cut");
                }
                None => fs::remove_file(&file).expect("an existing file"),
            }
            let opened = open(directory.path(), &Options::default());
            let mut opened = opened.unwrap_or_else(|error| panic!("{name}: {error}"));
            let is_gone = name == "meta.json" && length.is_none();
            assert!(
                opened.rebuild_reason.is_some() || is_gone,
                "{name} {length:?}"
            );
            assert_eq!(opened.writer.watermark().expect("a new index"), None);
            opened
                .writer
                .put(&[message("a", 1, "two")])
                .expect("free disk space");
            opened.writer.commit(b"").expect("free disk space");
            assert_eq!(search(&opened.index, "one").total, 0);
            assert_eq!(search(&opened.index, "two").total, 1);
        }
    }
}

/// Damage that only a search would detect must not stop the node at every start.
#[test]
fn checksums_are_verified_after_crash() {
    let directory = tempfile::tempdir().expect("free disk space");
    let mut opened = open(directory.path(), &Options::default()).expect("a new index");
    opened
        .writer
        .put(&[message("a", 1, "one")])
        .expect("free disk space");
    opened.writer.commit(b"").expect("free disk space");
    for is_damaged in [false, true] {
        // A copy of the files of an open index is what a crash leaves.
        let left = tempfile::tempdir().expect("free disk space");
        for name in names(directory.path()) {
            let (from, to) = (directory.path().join(&name), left.path().join(&name));
            let mut bytes = fs::read(from).expect("an existing file");
            if is_damaged && name.ends_with(".idx") {
                bytes[0] ^= 1;
            }
            fs::write(to, bytes).expect("free disk space");
        }
        let reopened = open(left.path(), &Options::default()).expect("free disk space");
        assert_eq!(
            reopened.rebuild_reason.is_some(),
            is_damaged,
            "{:?}",
            reopened.rebuild_reason
        );
    }
}

fn names(directory: &std::path::Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("an existing file");
    let mut names: Vec<String> = entries
        .map(|entry| entry.expect("a readable entry").file_name())
        .map(|name| name.into_string().expect("a UTF-8 name"))
        .collect();
    let end = |name: &String| name.rsplit('.').next().map(str::to_owned);
    names.sort_by_key(end);
    names
}
