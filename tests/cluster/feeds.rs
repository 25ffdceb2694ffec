//! Measures the figures of feeds in `docs/internals/measured-operations.md`, which has the command.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, Client, text};
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::Cluster;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use crate::notifications::figures::{options, variable};
use crate::tiers::api;

/// Number of followers that one call adds: the maximum.
const ADDED_TOGETHER: u32 = 500;
/// Number of followers of an ordinary author, and of the popular authors whom the reader follows.
const FEW_FOLLOWERS: u32 = 10;
const POPULAR_FOLLOWERS: u32 = 600;
/// Number of authors whom the reader follows. One of [`POPULAR_EVERY`] is popular.
const AUTHORS: u32 = 2_000;
const POPULAR_EVERY: u32 = 40;
const POSTS_OF_EACH: u32 = 3;
const PAGE_SIZE: usize = 50;
/// Number of measurements of each call.
const SAMPLES: usize = 500;
/// Pause between two measurements, so that the fan-out of one call does not slow the next.
const PAUSE: Duration = Duration::from_millis(40);
/// Number of concurrent calls during the setup.
const CONCURRENT: usize = 16;
/// Time limit until the fan-out has delivered the setup.
const DELIVERED_LIMIT: Duration = Duration::from_secs(900);
const LEADERS_LIMIT: Duration = Duration::from_secs(60);
const PENDING: &str = "carillon_deliveries_pending ";
const READER: &str = "reader";
const POST: &str = "A post of ordinary length, which says what has happened today and why.";

fn posts(author: &str) -> String {
    format!("posts:{author}")
}

async fn start() -> Result<Cluster> {
    let cluster = Cluster::start(options()).await?;
    cluster.wait_preferred_leaders(LEADERS_LIMIT).await?;
    Ok(cluster)
}

/// Adds the followers `fan0` and so on, in order.
async fn add_followers(author: &Api, count: u32) -> Result<()> {
    for first in (0..count).step_by(ADDED_TOGETHER as usize) {
        let numbers = first..count.min(first + ADDED_TOGETHER);
        let user_ids = numbers.map(|number| format!("fan{number}")).collect();
        author.call(v1::AddFollowersRequest { user_ids }).await?;
    }
    Ok(())
}

/// Returns a client of the user for each node, in the order of the nodes.
fn on_each_node(cluster: &Cluster, user: &str) -> Result<Vec<Api>> {
    let mut apis = Vec::new();
    for address in cluster.client_addresses() {
        let builder = Client::builder(vec![address]).user(user);
        apis.push(builder.prefer_first().api()?);
    }
    Ok(apis)
}

/// Waits until the outboxes are empty, so that no fan-out competes with the measured calls.
async fn wait_delivered(cluster: &Cluster) -> Result<()> {
    eventually(DELIVERED_LIMIT, async || {
        for id in cluster.node_ids() {
            let page = cluster.metrics(id).await?;
            let pending = page.lines().find_map(|line| line.strip_prefix(PENDING));
            let pending: f64 = pending
                .context("no metric of pending deliveries")?
                .parse()?;
            ensure!(pending < 1.0, "node {id} has {pending} pending deliveries");
        }
        Ok(())
    })
    .await
}

/// Measures two calls in turns, prints their times, and returns the ratio of their medians.
///
/// Each call gets the number of the sample, and rotates over the nodes with it. So both pay the hop
/// to their leader equally often.
async fn compare(
    (name, one): (&str, impl AsyncFn(usize) -> Result<()>),
    (other_name, other): (&str, impl AsyncFn(usize) -> Result<()>),
) -> Result<f64> {
    let (mut ones, mut others) = (Vec::new(), Vec::new());
    for sample in 0..SAMPLES {
        ones.push(measure(&one, sample).await?);
        others.push(measure(&other, sample).await?);
    }
    let ratio = median(name, ones).as_secs_f64() / median(other_name, others).as_secs_f64();
    println!("ratio of the medians: {ratio:.2}");
    Ok(ratio)
}

async fn measure(call: &impl AsyncFn(usize) -> Result<()>, sample: usize) -> Result<Duration> {
    tokio::time::sleep(PAUSE).await;
    let began = Instant::now();
    call(sample).await?;
    Ok(began.elapsed())
}

/// Prints the percentiles of the times, and returns their median.
fn median(name: &str, mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    let (p50, p99) = (times[times.len() / 2], times[times.len() * 99 / 100]);
    println!("{name}: p50 {p50:.2?}, p99 {p99:.2?}");
    p50
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: see docs/internals/measured-operations.md"]
async fn post_to_many_followers() -> Result<()> {
    let followers = variable("CARILLON_TEST_FOLLOWERS", 1_000_000)?;
    ensure!(followers > 0, "CARILLON_TEST_FOLLOWERS must not be 0");
    let cluster = start().await?;
    let (star, ann) = (api(&cluster, "star")?, api(&cluster, "ann")?);
    let began = Instant::now();
    add_followers(&ann, FEW_FOLLOWERS).await?;
    add_followers(&star, followers).await?;
    star.send(posts("star").as_str(), text("first")).await?;
    let last = api(&cluster, &format!("fan{}", followers - 1))?;
    eventually(DELIVERED_LIMIT, async || {
        let feed = last.call(v1::ListFeedRequest::default()).await?;
        ensure!(!feed.messages.is_empty(), "the last follower has no post");
        Ok(())
    })
    .await?;
    wait_delivered(&cluster).await?;
    println!("added {followers} followers in {:.1?}", began.elapsed());
    let (stars, anns) = (
        on_each_node(&cluster, "star")?,
        on_each_node(&cluster, "ann")?,
    );
    let post = async |apis: &[Api], author: &str, sample: usize| {
        let api = &apis[sample % apis.len()];
        api.send(posts(author).as_str(), text(POST)).await?;
        anyhow::Ok(())
    };
    let (many, few) = (
        format!("post to {followers} followers"),
        format!("post to {FEW_FOLLOWERS} followers"),
    );
    let ratio = compare(
        (many.as_str(), async |sample: usize| {
            post(&stars, "star", sample).await
        }),
        (few.as_str(), async |sample: usize| {
            post(&anns, "ann", sample).await
        }),
    );
    let ratio = ratio.await?;
    ensure!(
        ratio <= 1.2,
        "a post to many takes {ratio:.2} times as long"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: see docs/internals/measured-operations.md"]
async fn first_page_of_many_authors() -> Result<()> {
    let cluster = start().await?;
    for round in 0..POSTS_OF_EACH {
        let cluster = &cluster;
        let authors = stream::iter(0..AUTHORS).map(|number| async move {
            let name = format!("author{number}");
            let author = api(cluster, &name)?;
            if round == 0 {
                let user_ids = vec![READER.to_owned()];
                author.call(v1::AddFollowersRequest { user_ids }).await?;
            }
            if round == 0 && number.is_multiple_of(POPULAR_EVERY) {
                add_followers(&author, POPULAR_FOLLOWERS).await?;
            }
            author.send(posts(&name).as_str(), text(POST)).await?;
            anyhow::Ok(())
        });
        authors
            .buffer_unordered(CONCURRENT)
            .try_collect::<()>()
            .await?;
    }
    let (reader, friend) = (api(&cluster, READER)?, api(&cluster, "friend")?);
    for _ in 0..2 * PAGE_SIZE {
        friend.send("direct:friend,reader", text(POST)).await?;
    }
    eventually(DELIVERED_LIMIT, async || {
        let user_id = READER.to_owned();
        let own = reader.call(v1::GetAuthorRequest { user_id }).await?;
        let following = own.author.unwrap_or_default().following_count;
        ensure!(following == AUTHORS, "the reader follows {following}");
        Ok(())
    })
    .await?;
    wait_delivered(&cluster).await?;
    let readers = on_each_node(&cluster, READER)?;
    let feed = async |sample: usize| {
        let reader = &readers[sample % readers.len()];
        let page = reader.call(v1::ListFeedRequest::default()).await?;
        ensure!(page.messages.len() == PAGE_SIZE, "the page is not full");
        anyhow::Ok(())
    };
    let history = async |sample: usize| {
        let reader = &readers[sample % readers.len()];
        let request = v1::ListMessagesRequest {
            conversation_id: "direct:friend,reader".to_owned(),
            ..Default::default()
        };
        let page = reader.call(request).await?;
        ensure!(page.messages.len() == PAGE_SIZE, "the page is not full");
        anyhow::Ok(())
    };
    let ratio = compare(
        ("first page of the feed", feed),
        ("page of history", history),
    )
    .await?;
    ensure!(ratio <= 5.0, "the feed takes {ratio:.2} times as long");
    Ok(())
}
