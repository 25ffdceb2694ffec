//! Filters reject, mask and report all text that other users see. They apply to a whole cluster, so
//! the test has its own. `backup.rs` and `standby.rs` test that they stay.

use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::proto::filter::{Action, Pattern};
use carillon_client::proto::{self as v1, attachment};
use carillon_client::{Api, BackendClient, Client, ClientError, Credentials, Range, text};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions};

use crate::notifications::figures;
use crate::tiers::api;

const GROUP: &str = "team";
const NOTES: &str = "direct:eve,eve";
/// Time limit until all nodes apply a change, and until a report exists.
const ARRIVE_LIMIT: Duration = Duration::from_secs(30);
/// Number of reports that filters create about one user in a day.
const REPORTS_PER_DAY: usize = 20;
/// Number of words in the measurement.
const MEASURED_WORDS: u64 = 10_000;

fn word(word: &str, action: Action) -> v1::Filter {
    v1::Filter {
        pattern: Some(Pattern::Word(word.to_owned())),
        action: action.into(),
    }
}

fn moderator(addresses: &[String]) -> Result<BackendClient> {
    Ok(BackendClient::new(addresses, Credentials::default())?)
}

/// Adds filters, and waits until each node matches `sample`.
async fn add(cluster: &Cluster, filters: Vec<v1::Filter>, sample: &str) -> Result<()> {
    let request = v1::UpdateFiltersRequest {
        filters,
        ..Default::default()
    };
    moderator(&cluster.client_addresses())?
        .call(request)
        .await?;
    for address in cluster.client_addresses() {
        let node = moderator(&[address])?;
        eventually(ARRIVE_LIMIT, async || {
            let request = v1::TestFiltersRequest {
                text: sample.to_owned(),
                filters: Vec::new(),
            };
            let tested = node.call(request).await?;
            ensure!(!tested.matches.is_empty(), "{sample}: {tested:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

fn check_rejected<T: Debug>(what: &str, result: Result<T, ClientError>) -> Result<()> {
    let reason = result.as_ref().err().and_then(ClientError::reason);
    ensure!(reason == Some("REJECTED_BY_FILTER"), "{what}: {result:?}");
    Ok(())
}

/// Adds a filter that [`check_kept`] expects.
pub(super) async fn add_one(cluster: &Cluster) -> Result<()> {
    add(cluster, vec![word("ass", Action::Reject)], "ass").await
}

/// Checks that a cluster applies the filter of its source, before any call has read it.
pub(super) async fn check_kept(cluster: &Cluster) -> Result<()> {
    let sent = api(cluster, "eve")?.send("@bob", text("ass")).await;
    check_rejected("a message to the new cluster", sent)?;
    let moderator = moderator(&cluster.client_addresses())?;
    let filters = moderator.call(v1::GetFiltersRequest {}).await?.filters;
    ensure!(filters == [word("ass", Action::Reject)], "{filters:?}");
    Ok(())
}

fn picture(name: &str) -> v1::Content {
    let media = v1::Media {
        url: "https://files.example/1.png".to_owned(),
        name: name.to_owned(),
        ..Default::default()
    };
    let image = v1::Image {
        media: Some(media),
        ..Default::default()
    };
    v1::Content {
        attachments: vec![v1::Attachment {
            kind: Some(attachment::Kind::Image(Box::new(image))),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn named(name: &str) -> v1::UpdateProfileRequest {
    v1::UpdateProfileRequest {
        update: Some(v1::ProfileUpdate {
            name: Some(name.to_owned()),
            ..Default::default()
        }),
    }
}

async fn check_other_texts(eve: &Api) -> Result<()> {
    let request = v1::AddContactRequest {
        user_id: "bob".to_owned(),
        message: "you ass".to_owned(),
    };
    check_rejected("a contact request", eve.call(request).await)?;
    let created = eve.create_group(None, "ass", &["bob"]).await;
    check_rejected("a group's name", created)?;
    check_rejected("a user's name", eve.call(named("ass")).await)?;
    let long = eve
        .call(named(&format!("ass {}", "\u{FDFA}".repeat(21_000))))
        .await;
    let reason = long.as_ref().err().and_then(ClientError::reason);
    ensure!(
        reason == Some("TOO_LARGE"),
        "the filters came before the size: {reason:?}"
    );
    let profile = eve.call(named("darn Eve")).await?.profile;
    assert_eq!(profile.context("no profile")?.name, "**** Eve");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_reject_mask_and_report_all_visible_text() -> Result<()> {
    let options = ClusterOptions {
        shards: 2,
        extra_config: "[search]\nenabled = false\nattributes = { price = \"number\" }\n".to_owned(),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let rejected = ["ass", "привет", "赌博"].map(|one| word(one, Action::Reject));
    let others = [
        word("darn", Action::Mask),
        word("4242", Action::Mask),
        word("casino", Action::Report),
        v1::Filter {
            pattern: Some(Pattern::Domain("spam.example".to_owned())),
            action: Action::Reject.into(),
        },
    ];
    add(&cluster, [&rejected[..], &others[..]].concat(), "ass").await?;
    let eve = api(&cluster, "eve")?;
    eve.create_group(Some(GROUP.into()), GROUP, &["bob"])
        .await?;
    let phone = Client::builder(cluster.client_addresses())
        .user("eve")
        .device("phone")
        .connect()
        .await?;

    for says in ["ＡＳＳ", "ПРИВЕТ", "去赌博吧"] {
        check_rejected(says, eve.send(GROUP, text(says)).await)?;
        check_rejected(says, phone.send(GROUP, text(says)).await)?;
    }
    check_rejected("a file's name", eve.send(GROUP, picture("ass.png")).await)?;
    for (says, start, emphasis) in [
        ("https://spam.ex**a**mple/win", 17, v1::Emphasis::Bold),
        ("d**a**rn", 3, v1::Emphasis::Bold),
        ("d*a*rn", 2, v1::Emphasis::Italic),
    ] {
        let style = Some(v1::text_style::Style::Emphasis(emphasis.into()));
        let styles = vec![v1::TextStyle {
            start,
            length: 1,
            style,
        }];
        check_rejected(
            says,
            phone
                .send(
                    GROUP,
                    v1::Content {
                        styles,
                        ..text(says)
                    },
                )
                .await,
        )?;
    }
    // A masked number is no number.
    let priced = v1::Content {
        attributes: [("price".to_owned(), "4242".to_owned())].into(),
        ..text("bike")
    };
    let masked = eve.send(GROUP, priced).await;
    let reason = masked.as_ref().err().and_then(ClientError::reason);
    ensure!(reason == Some("INVALID_ATTRIBUTE"), "{masked:?}");
    let class = phone.send(GROUP, text("class")).await?;
    let edited = eve.edit_message(GROUP, class.seq, text("ass")).await;
    check_rejected("an edit", edited)?;
    phone.send(GROUP, picture("")).await?;
    phone.send(GROUP, text("oh DARN it")).await?;
    let reported = phone.send(GROUP, text("casino")).await?;
    let page = eve.list_messages(GROUP, Range::after(0)).await?;
    let said = page.messages.iter().filter_map(v1::Message::content);
    let said: Vec<&str> = said.map(|content| content.text.as_str()).collect();
    assert_eq!(said, ["class", "", "oh **** it", "casino"]);
    check_other_texts(&eve).await?;
    check_reports(&cluster, &eve, reported.seq).await?;
    phone.close().await;
    Ok(())
}

/// Checks the report of a message, and that further matches fill only the sender's budget.
async fn check_reports(cluster: &Cluster, eve: &Api, seq: u64) -> Result<()> {
    let moderator = moderator(&cluster.client_addresses())?;
    let report = eventually(ARRIVE_LIMIT, async || {
        let request = v1::ListReportsRequest::default();
        let mut reports = moderator.call(request).await?.reports;
        reports.pop().context("the queue has no report")
    })
    .await?;
    let copy = report.messages.first().and_then(|one| one.message.as_ref());
    let found = (report.reason(), &*report.user_id, copy.map(|one| one.seq));
    ensure!(
        found == (v1::ReportReason::Filter, "eve", Some(seq)),
        "{report:?}"
    );
    for number in 0..REPORTS_PER_DAY + 5 {
        eve.call(named(&format!("casino {number}"))).await?;
        eve.send(GROUP, text("casino")).await?;
    }
    api(cluster, "bob")?.send(GROUP, text("casino")).await?;
    eventually(ARRIVE_LIMIT, async || {
        let request = v1::ListReportsRequest::default();
        let reports = moderator.call(request).await?.reports;
        let about = |user: &str| reports.iter().filter(|one| one.user_id == user).count();
        let (of_eve, of_bob) = (about("eve"), about("bob"));
        // One further report says that Eve has more matches.
        ensure!(
            (2..=REPORTS_PER_DAY + 1).contains(&of_eve) && of_bob == 1,
            "{of_eve} reports about eve, {of_bob} about bob"
        );
        Ok(())
    })
    .await
}

/// Waits until the open reports are this many of Eve's notes, of the group, and of Eve herself.
async fn until_reported(
    moderator: &BackendClient,
    expected: [usize; 3],
) -> Result<Vec<v1::Report>> {
    eventually(ARRIVE_LIMIT, async || {
        let (mut request, mut reports) = (v1::ListReportsRequest::default(), Vec::new());
        loop {
            let page = moderator.call(request.clone()).await?;
            reports.extend(page.reports);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        let count = |id: &str| {
            reports
                .iter()
                .filter(|one| one.conversation_id == id)
                .count()
        };
        let counts = [NOTES, GROUP, ""].map(count);
        ensure!(counts == expected, "{counts:?} instead of {expected:?}");
        Ok(reports)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn notes_use_up_no_reports_and_one_report_tells_of_further_matches() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        ..ClusterOptions::default()
    })
    .await?;
    add(&cluster, vec![word("casino", Action::Report)], "casino").await?;
    let (moderator, eve) = (
        moderator(&cluster.client_addresses())?,
        api(&cluster, "eve")?,
    );
    eve.create_group(Some(GROUP.into()), GROUP, &["bob"])
        .await?;
    for _note in 0..REPORTS_PER_DAY + 5 {
        eve.send(NOTES, text("casino")).await?;
    }
    until_reported(&moderator, [REPORTS_PER_DAY, 0, 0]).await?;
    for _message in 0..REPORTS_PER_DAY {
        eve.send(GROUP, text("casino")).await?;
    }
    until_reported(&moderator, [REPORTS_PER_DAY, REPORTS_PER_DAY, 0]).await?;

    for _message in 0..5 {
        eve.send(GROUP, text("casino")).await?;
    }
    // The report of Bob's message begins after those of Eve's.
    api(&cluster, "bob")?.send(GROUP, text("casino")).await?;
    let reports = until_reported(&moderator, [REPORTS_PER_DAY, REPORTS_PER_DAY + 1, 1]).await?;
    let further = reports.iter().find(|one| one.conversation_id.is_empty());
    let further = further.context("no report of the user")?;
    let [statement] = &further.statements[..] else {
        anyhow::bail!("the report must have one statement: {further:?}");
    };
    ensure!(
        further.user_id == "eve" && statement.comment.contains("over 20 texts"),
        "{further:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: see docs/internals/measured-operations.md"]
async fn send_with_many_filters_in_real_time() -> Result<()> {
    // Words of 5 to 10 letters that begin in all ways, so that a text keeps the automaton busy.
    let letters = |number: u64| -> String {
        let hash = (number + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let letter = |place| char::from(b'a' + (hash / 26_u64.pow(place) % 26) as u8);
        (0..5 + (number % 6) as u32).map(letter).collect()
    };
    let words = (0..MEASURED_WORDS).map(|number| word(&letters(number), Action::Reject));
    let off = Cluster::start(figures::options()).await?;
    let on = Cluster::start(figures::options()).await?;
    add(&on, words.collect(), &letters(0)).await?;
    for says in [
        "Are we still meeting for lunch tomorrow? I can book a table for four.",
        "Мы завтра обедаем вместе? Я могу заказать столик на четверых.",
    ] {
        println!("{says}");
        figures::compare_sends((&off, &on), "the list of filters", says).await?;
    }
    Ok(())
}
