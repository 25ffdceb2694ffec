//! Search for users, groups and conversations by name, and who may use it.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use carillon_client::{Api, BackendClient, Client, Credentials};
use carillon_proto::v1;

use crate::fixtures::Cast;

fn api(cast: &Cast, user: &str) -> Result<Api> {
    Ok(Client::builder([cast.address(2)]).user(user).api()?)
}

async fn call(server: &BackendClient, user: &str, name: &str, team: &str) -> Result<()> {
    let update = v1::ProfileUpdate {
        name: Some(name.to_owned()),
        attributes: [("team".to_owned(), team.to_owned())].into(),
        ..Default::default()
    };
    let update = v1::UserUpdate {
        user_id: user.to_owned(),
        update: Some(update),
        ..Default::default()
    };
    server.update_users(vec![update]).await?;
    Ok(())
}

/// Returns the ids of all pages.
async fn users(server: &BackendClient, words: &str, page_size: u32) -> Result<Vec<String>> {
    let (mut found, mut token) = (Vec::new(), String::new());
    loop {
        let request = v1::SearchUsersRequest {
            query: words.to_owned(),
            page_size,
            page_token: token,
        };
        let page = server.call(request).await?;
        assert!(page.users.len() <= page_size as usize);
        let profiles = page.users.into_iter().filter_map(|user| user.profile);
        found.extend(profiles.map(|profile| profile.user_id));
        token = page.next_page_token;
        if token.is_empty() {
            found.sort();
            return Ok(found);
        }
    }
}

#[tokio::test]
async fn backend_finds_users_and_groups_by_name_and_attributes() -> Result<()> {
    let cast = Cast::new().await?;
    let endpoints = [cast.address(1).to_owned()];
    let server = BackendClient::new(&endpoints, Credentials::default())?;
    // No other test has a user of this name.
    let ids: Vec<String> = (0..5)
        .map(|number| cast.id(&format!("q{number}")))
        .collect();
    for id in &ids {
        call(&server, id, "Quetzal Æther", "Plumage").await?;
    }
    assert_eq!(users(&server, "quetz", 2).await?, ids);
    assert_eq!(users(&server, "plum AETH quetzal", 500).await?, ids);
    assert_eq!(users(&server, &ids[3], 50).await?, ids[3..4]);
    assert!(users(&server, "quetzal heron", 50).await?.is_empty());
    let all: BTreeSet<String> = users(&server, "", 500).await?.into_iter().collect();
    assert!(ids.iter().all(|id| all.contains(id)));

    let group = cast.group("quagmire", &ids[0], &[&ids[1]]).await?;
    let request = v1::SearchGroupsRequest {
        query: "quag".to_owned(),
        page_size: 50,
        ..Default::default()
    };
    let found = server.call(request).await?.groups;
    let found: Vec<&str> = found
        .iter()
        .map(|group| group.conversation_id.as_str())
        .collect();
    assert_eq!(found, [&group]);
    for (words, token, reason) in [
        ("x".repeat(101), "", "TOO_LARGE"),
        (String::new(), "wrong", "INVALID_PAGE_TOKEN"),
    ] {
        let request = v1::SearchUsersRequest {
            query: words,
            page_size: 0,
            page_token: token.to_owned(),
        };
        let rejected = server.call(request).await;
        let rejected = rejected.err().context("the invalid request was accepted")?;
        assert_eq!(rejected.reason(), Some(reason), "{rejected}");
    }
    Ok(())
}

#[tokio::test]
async fn user_finds_only_own_conversations() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let (carol, endpoints) = (cast.id("carol"), [cast.address(1).to_owned()]);
    let server = BackendClient::new(&endpoints, Credentials::default())?;
    call(&server, &bob, "Barnaby Okapi", "").await?;
    cast.say(&alice, &direct, "m", "hello").await?;
    let group = cast.group("okapis", &alice, &[&bob]).await?;
    cast.group("okapi-lovers", &carol, &[&bob]).await?;
    cast.inbox(&alice, 2).await?;
    let found = |user: String, words: &'static str| {
        let api = api(&cast, &user);
        async move {
            let (api, mut found, mut page_token) = (api?, Vec::new(), String::new());
            loop {
                let request = v1::SearchConversationsRequest {
                    query: words.to_owned(),
                    page_size: 1,
                    page_token,
                };
                let page = api.call(request).await?;
                found.extend(page.conversations);
                page_token = page.next_page_token;
                if page_token.is_empty() {
                    break;
                }
            }
            let found = found.into_iter().map(|found| {
                let other = found.other.map(|other| other.name).unwrap_or_default();
                let id = found.conversation.unwrap_or_default().conversation_id;
                (id, other)
            });
            anyhow::Ok(found.collect::<Vec<_>>())
        }
    };
    let with_bob = (direct.clone(), "Barnaby Okapi".to_owned());
    let in_group = (group.clone(), String::new());
    for words in ["okapi", " "] {
        let both = [with_bob.clone(), in_group.clone()];
        assert_eq!(found(alice.clone(), words).await?, both, "{words:?}");
    }
    assert_eq!(found(alice.clone(), "oka barn").await?, [with_bob]);
    assert!(found(alice.clone(), "zebra").await?.is_empty());
    assert!(found(cast.id("dora"), "okapi").await?.is_empty());
    Ok(())
}
