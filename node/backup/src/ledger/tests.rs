use std::path::PathBuf;

use anyhow::Result;
use carillon_core::ledger::LedgerChange;
use carillon_core::{TimestampMs, UserId};
use tempfile::TempDir;

use super::*;

fn ban(number: i64) -> LedgerEntry {
    LedgerEntry {
        user: UserId::copied(&format!("user{number}")).expect("a valid id"),
        at: TimestampMs(number),
        change: LedgerChange::Ban { until: None },
    }
}

fn content(bans: &[i64], has_start: bool) -> LedgerContent {
    let entries = bans.iter().copied().map(ban).collect();
    LedgerContent {
        entries,
        has_start,
        has_gap: false,
    }
}

fn new_ledger() -> Result<(TempDir, Ledger)> {
    let directory = tempfile::tempdir()?;
    let ledger = Ledger::open(&format!("file://{}", directory.path().display()), "c1")?;
    Ok((directory, ledger))
}

fn file_of(directory: &TempDir, name: &LedgerObjectName) -> PathBuf {
    let group = directory
        .path()
        .join("_ledger/c1")
        .join(group_of(name.number));
    group.join(name.to_string())
}

async fn append(ledger: &Ledger, number: i64) -> Result<LedgerObjectName> {
    ledger.append(vec![ban(number)]).await?;
    ledger.last_objects().await?.pop().context("no object")
}

#[tokio::test]
async fn reader_begins_after_the_object_that_the_backup_names() -> Result<()> {
    let (directory, ledger) = new_ledger()?;
    assert_eq!(ledger.read(None).await?, LedgerContent::default());
    let (first, named) = (append(&ledger, 1).await?, append(&ledger, 2).await?);
    assert_eq!(ledger.read(Some(&named)).await?, content(&[], true));
    append(&ledger, 3).await?;

    let of_other_store = LedgerObjectName {
        hash: "ab".to_owned(),
        ..named.clone()
    };
    let all = content(&[1, 2, 3], false);
    assert_eq!(ledger.read(Some(&of_other_store)).await?, all);
    std::fs::remove_file(file_of(&directory, &first))?;
    assert_eq!(ledger.read(Some(&named)).await?, content(&[3], true));
    Ok(())
}

#[tokio::test]
async fn ledger_that_has_begun_again_lacks_the_start_of_an_earlier_backup() -> Result<()> {
    let ((_lost, first), (_new, second)) = (new_ledger()?, new_ledger()?);
    first.append(Vec::new()).await?;
    second.append(Vec::new()).await?;
    let named = first.last_objects().await?.pop();
    assert_eq!(second.read(named.as_ref()).await?, content(&[], false));
    Ok(())
}

#[tokio::test]
async fn copy_in_another_store_does_not_hide_that_the_ledger_is_missing() -> Result<()> {
    let ((lost, _), (copied, copy)) = (new_ledger()?, new_ledger()?);
    let named = append(&copy, 1).await?;
    append(&copy, 2).await?;
    let url = |directory: &TempDir| format!("file://{}", directory.path().display());
    let ledger = SourceLedger {
        id: "c1".to_owned(),
        stores: vec![url(&lost), url(&copied)],
        last_object: Some(named.to_string()),
        is_missing: false,
        step: LedgerStep::Listing,
    };
    assert_eq!(read_ledger(&ledger).await?, content(&[2], false));
    Ok(())
}

#[tokio::test]
async fn two_writers_with_one_number_keep_both_objects() -> Result<()> {
    let (directory, ledger) = new_ledger()?;
    let ours = append(&ledger, 1).await?;
    // A copy of the cluster has listed the store before that.
    let of_copy = LedgerObject {
        previous: Vec::new(),
        entries: vec![ban(2)],
        nonce: 0,
    };
    let (name, bytes) = of_copy.stored();
    assert_eq!(name.number, ours.number);
    std::fs::write(file_of(&directory, &name), bytes)?;
    append(&ledger, 3).await?;

    let entries = without_repeats(ledger.read(None).await?.entries);
    assert_eq!(entries, [ban(1), ban(2), ban(3)]);
    std::fs::remove_file(file_of(&directory, &name))?;
    assert!(ledger.read(None).await.is_err());
    Ok(())
}

#[tokio::test]
async fn each_damaged_or_missing_object_is_an_error_until_its_loss_is_accepted() -> Result<()> {
    let (directory, ledger) = new_ledger()?;
    let mut files = Vec::new();
    for number in 0..3 {
        files.push(file_of(&directory, &append(&ledger, number).await?));
    }
    for (index, file) in files.iter().enumerate() {
        let intact = std::fs::read(file)?;
        let other = std::fs::read(&files[(index + 1) % files.len()])?;
        let mut faults = vec![Some(other)];
        for at in 0..intact.len() {
            let mut changed = intact.clone();
            changed[at] ^= 1;
            faults.extend([Some(changed), Some(intact[..at].to_vec())]);
        }
        // Nothing can tell that the last object is gone.
        faults.extend((index + 1 < files.len()).then_some(None));

        let accepted = PathBuf::from(format!("{}{LOST}", file.display()));
        for fault in faults {
            match fault {
                Some(bytes) => std::fs::write(file, bytes)?,
                None => std::fs::remove_file(file)?,
            }
            let error = ledger.read(None).await.err().context("no error")?;
            let name = accepted.file_name().context("no name")?.to_string_lossy();
            assert!(error.to_string().ends_with(&*name), "{error}");

            std::fs::write(&accepted, "")?;
            let rest = ledger.read(None).await?;
            assert_eq!((rest.entries.len(), rest.has_gap), (2, true));
            std::fs::remove_file(&accepted)?;
        }
        std::fs::write(file, intact)?;
    }
    Ok(())
}

#[test]
fn only_the_last_of_equal_changes_in_a_row_remains() {
    let entry = |at, change| LedgerEntry {
        at: TimestampMs(at),
        change,
        ..ban(0)
    };
    let erase = |at| entry(at, LedgerChange::Erase);
    let reactivate = entry(4, LedgerChange::Reactivate);
    let read = vec![
        erase(5),
        erase(1),
        ban(2),
        erase(3),
        reactivate.clone(),
        erase(3),
    ];
    assert_eq!(
        without_repeats(read),
        [ban(2), erase(3), reactivate, erase(5)]
    );
}
