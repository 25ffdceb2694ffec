//! Search for users, groups and conversations by name, and who may use it.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, BackendClient, Client, Credentials};
use carillon_core::Slot;
use carillon_proto::v1;
use carillon_tests::eventually;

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

/// Returns the ids of all pages, in their order.
async fn profiles(api: &Api, query: &str) -> Result<Vec<String>> {
    let (mut found, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = v1::SearchProfilesRequest {
            query: query.to_owned(),
            page_size: 1,
            page_token,
            all: false,
        };
        let page = api.call(request).await?;
        ensure!(page.profiles.len() <= 1, "{page:?}");
        found.extend(page.profiles.into_iter().map(|profile| profile.user_id));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(found);
        }
    }
}

#[tokio::test]
async fn users_find_only_searchable_profiles() -> Result<()> {
    let cast = Cast::new().await?;
    let server = BackendClient::new(&[cast.address(1).to_owned()], Credentials::default())?;
    let [reader, first, second, hidden] = ["r", "a", "b", "c"].map(|name| cast.id(name));
    for id in [&first, &second, &hidden] {
        call(&server, id, "Xénia Xylander", "Xebec").await?;
    }
    for id in [&first, &second] {
        let update = Some(v1::UserSettings {
            searchable: Some(true),
            ..Default::default()
        });
        let request = v1::UpdateSettingsRequest { update };
        api(&cast, id)?.call(request).await?;
    }
    let as_reader = api(&cast, &reader)?;
    let mut found = profiles(&as_reader, "XYL xenia").await?;
    found.sort();
    assert_eq!(found, [first.as_str(), second.as_str()]);
    assert_eq!(profiles(&as_reader, &first).await?, [first.as_str()]);
    for query in ["x", "xebec", hidden.as_str()] {
        assert!(profiles(&as_reader, query).await?.is_empty(), "{query}");
    }
    server.ban_user(&first, None, "").await?;
    let block = v1::BlockUserRequest {
        user_id: reader.clone(),
        ..Default::default()
    };
    api(&cast, &second)?.call(block).await?;
    for query in ["xyl", first.as_str(), second.as_str()] {
        assert!(profiles(&as_reader, query).await?.is_empty(), "{query}");
    }
    Ok(())
}

/// Returns the names on all pages, sorted.
async fn members(api: &Api, group: &str, query: &str) -> Result<Vec<String>> {
    let (mut found, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = v1::ListMembersRequest {
            conversation_id: group.to_owned(),
            page_size: 1,
            page_token,
            query: query.to_owned(),
        };
        let page = api.call(request).await?;
        let ids = page.members.iter().map(|member| &member.user_id);
        let are_aligned = ids.eq(page.profiles.iter().map(|profile| &profile.user_id));
        ensure!(are_aligned && page.members.len() <= 1, "{page:?}");
        found.extend(page.profiles.into_iter().map(|profile| profile.name));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            found.sort();
            return Ok(found);
        }
    }
}

#[tokio::test]
async fn members_are_found_by_name_in_small_and_large_groups() -> Result<()> {
    let cast = Cast::new().await?;
    let server = BackendClient::new(&[cast.address(1).to_owned()], Credentials::default())?;
    let [owner, jose, john, joan] = ["o", "a", "b", "c"].map(|name| cast.id(name));
    for (id, name) in [(&jose, "José"), (&john, "John Jones"), (&joan, "Joan")] {
        call(&server, id, name, "").await?;
    }
    let group = cast.group("picker", &owner, &[&jose, &john]).await?;
    let api = api(&cast, &owner)?;
    assert_eq!(members(&api, &group, "@jo").await?, ["John Jones", "José"]);
    assert_eq!(members(&api, &group, &jose).await?, ["José"]);
    // The owner has no name, so the start of the id matches.
    assert_eq!(members(&api, &group, "@o").await?, [""]);

    let others = (0..500).map(|number| cast.id(&format!("m{number}")));
    let request = v1::AddMembersRequest {
        conversation_id: group.clone(),
        member_ids: others.collect(),
    };
    api.call(request).await?;
    // The members' shards learn of the group's new size from a delivery.
    eventually(Duration::from_secs(20), async || {
        let found = members(&api, &group, "@jo").await?;
        ensure!(found == ["John Jones", "José"], "{found:?}");
        Ok(())
    })
    .await?;
    assert_eq!(members(&api, &group, "@m499").await?, [""]);
    call(&server, &jose, "Pepe", "").await?;
    assert_eq!(members(&api, &group, "pe").await?, ["Pepe"]);
    assert_eq!(members(&api, &group, &jose).await?, ["Pepe"]);
    assert!(members(&api, &group, &joan).await?.is_empty());
    cast.remove(&owner, &group, &john).await?;
    assert!(members(&api, &group, "jo").await?.is_empty());
    Ok(())
}

#[tokio::test]
async fn whole_name_comes_first_among_many_matches() -> Result<()> {
    let cast = Cast::new().await?;
    let server = BackendClient::new(&[cast.address(1).to_owned()], Credentials::default())?;
    let mut ids = ["a", "b", "c", "d", "e"].map(|name| cast.id(name));
    // The index has the whole names last.
    ids.sort_by_key(|id| Slot::of(id.as_bytes()));
    let names = ["Wombata", "Wombatb", "Wombatc", "Wombat", "WOMBAT"];
    for (id, name) in ids.iter().zip(names) {
        call(&server, id, name, "").await?;
        let update = Some(v1::UserSettings {
            searchable: Some(true),
            ..Default::default()
        });
        let request = v1::UpdateSettingsRequest { update };
        api(&cast, id)?.call(request).await?;
    }
    let owner = cast.id("o");
    let reader = api(&cast, &owner)?;
    let mut found = profiles(&reader, "wombat").await?;
    ensure!(ids[3..].contains(&found[0]), "{found:?} of {ids:?}");
    let mut all = ids.to_vec();
    found.sort();
    all.sort();
    assert_eq!(found, all);

    let [a, b, c, d, _] = &ids;
    let group = cast.group("burrow", &owner, &[a, b, c, d]).await?;
    let request = v1::ListMembersRequest {
        conversation_id: group.clone(),
        page_size: 1,
        page_token: String::new(),
        query: "wombat".to_owned(),
    };
    assert_eq!(reader.call(request).await?.profiles[0].name, "Wombat");
    let found = members(&reader, &group, "wombat").await?;
    assert_eq!(found, ["Wombat", "Wombata", "Wombatb", "Wombatc"]);
    Ok(())
}

#[tokio::test]
async fn users_find_only_public_groups() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    cast.group("quokka-staff", &alice, &[]).await?;
    let request = v1::CreateConversationRequest {
        conversation_id: cast.id("open"),
        name: "Quokka fans".to_owned(),
        request_id: "r".to_owned(),
        update: Some(v1::ConversationUpdate {
            join_rule: v1::JoinRule::Public.into(),
            announcement: Some("for members".to_owned()),
            ..Default::default()
        }),
        ..Default::default()
    };
    api(&cast, &alice)?.call(request).await?;
    let request = v1::SearchPublicGroupsRequest {
        query: "quok".to_owned(),
        ..Default::default()
    };
    let expected = v1::Conversation {
        conversation_id: cast.id("open"),
        kind: v1::ConversationKind::Group.into(),
        name: "Quokka fans".to_owned(),
        member_count: 1,
        join_rule: v1::JoinRule::Public.into(),
        ..Default::default()
    };
    assert_eq!(api(&cast, &bob)?.call(request).await?.groups, [expected]);
    Ok(())
}
