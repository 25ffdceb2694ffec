//! What a credential has set up ends with it, and outlasts a rotation.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_auth::api_keys::{Scope, make};
use carillon_client::{Api, BackendClient, Client, ConversationId, text};
use carillon_proto::v1::{self, ConversationKind, notification::Kind, push_result::Outcome};
use carillon_tests::eventually;
use carillon_tests::harness::{ClusterCredentials, ClusterOptions, since_epoch};
use carillon_tests::push::{FakeDevice, FakeProviders, Provider};
use futures_util::future::{join_all, try_join_all};
use serde_json::json;

use super::{NOTIFIED_LIMIT, Setup, about, case, has_only, notified};

/// The node reloads its keys long before a scheduled message is due.
const SCHEDULED_AFTER: Duration = Duration::from_secs(15);

/// What one credential has set up for its user.
struct Records {
    user: &'static str,
    group: String,
    invite_code: String,
    target: FakeDevice,
}

#[tokio::test(flavor = "multi_thread")]
async fn records_end_with_their_credential_and_outlast_a_rotation() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    // All have the same name: only the secret identifies a key.
    let (current, current_entry) = make("app", &Scope::ALL)?;
    let (leaked, leaked_entry) = make("app", &Scope::ALL)?;
    let (old, old_entry) = make("app", &Scope::ALL)?;
    secured.set_api_keys(&format!("{current_entry}{leaked_entry}{old_entry}"))?;
    secured.set_token_keys(&["one", "leaked", "old"])?;
    let options = ClusterOptions {
        nodes: 1,
        replication_factor: 1,
        secured: Some(secured.clone()),
        has_default_consent: true,
        ..ClusterOptions::default()
    };
    let setup = Setup::start(FakeProviders::start().await?, "", options).await?;
    let addresses = setup.cluster.client_addresses();
    let api = |user: &str, secret: &str| -> Result<Api> {
        let client = Client::builder(addresses.clone()).user(user);
        Ok(client
            .credentials(secured.anonymous().token(secret))
            .api()?)
    };
    let expires_at_s = since_epoch().as_secs() + 3_600;
    let token =
        |key: &str, user: &str| secured.sign(key, &json!({"sub": user, "exp": expires_at_s}));
    let caller = |user: &'static str, secret: &str| api(user, secret).map(|api| (user, api));
    let sender = api("sender", &current)?;
    let backend = BackendClient::new(&addresses, secured.anonymous().token(current.as_str()))?;

    // A leak: the operator removes the keys, and revokes the token.
    let thieves = [
        caller("leaked-key", &leaked)?,
        caller("leaked-signer", &token("leaked", "leaked-signer")?)?,
        caller("revoked", &token("one", "revoked")?)?,
    ];
    let ended = try_join_all(thieves.iter().map(|(user, api)| set_up(&setup, user, api))).await?;
    secured.set_api_keys(&format!("{current_entry}{old_entry}"))?;
    secured.set_token_keys(&["one", "old"])?;
    backend.revoke_tokens("revoked").await?;
    wait_until_rejected(&thieves).await?;
    let cases = ended
        .iter()
        .map(|one| case(one.user, one.check(&sender, false)));
    setup.finish(join_all(cases).await).await?;

    // An honest member repeats an invitation, whether or not its user has tried it.
    let (owner, group) = ("leaked-signer", "team-leaked-signer");
    let invitees = ["invited", "invited-again"];
    let honest = api(owner, &token("one", owner)?)?;
    assert_eq!(
        honest.add_members(group, &invitees).await?.invited_ids,
        invitees
    );
    for invitee in invitees {
        sender.as_user(invitee)?.call(accept(group)).await?;
    }

    // A rotation: the operator retires the keys.
    let phones = [
        caller("old-key", &old)?,
        caller("old-signer", &token("old", "old-signer")?)?,
    ];
    let rotated = try_join_all(phones.iter().map(|(user, api)| set_up(&setup, user, api))).await?;
    secured.set_api_keys(&format!("{current_entry}{old_entry}retired = true"))?;
    secured.set_token_keys_with_retired(&["one"], &["old"])?;
    wait_until_rejected(&phones).await?;
    let cases = rotated
        .iter()
        .map(|one| case(one.user, one.check(&sender, true)));
    setup.finish(join_all(cases).await).await?;

    // The retired keys turn out to have leaked, too.
    secured.set_api_keys(&current_entry)?;
    secured.set_token_keys(&["one"])?;
    for one in &rotated {
        eventually(NOTIFIED_LIMIT, async || {
            check_rejected(backend.test_push_targets(one.user).await?)
        })
        .await?;
        // The user's own phone comes back with a valid credential.
        sender
            .as_user(one.user)?
            .call(one.target.request("phone"))
            .await?;
        let direct = ConversationId::direct("sender", one.user);
        let sent = sender.send(direct, text("again")).await?;
        notified(&one.target, &about(Kind::Message, &sent), NOTIFIED_LIMIT).await?;
    }
    Ok(())
}

fn accept(group: &str) -> v1::JoinConversationRequest {
    v1::JoinConversationRequest {
        conversation_id: group.to_owned(),
        ..Default::default()
    }
}

async fn wait_until_rejected(callers: &[(&str, Api)]) -> Result<()> {
    for (user, caller) in callers {
        eventually(NOTIFIED_LIMIT, async || {
            let listed = caller.call(v1::ListDevicesRequest {}).await;
            ensure!(listed.is_err(), "{user} can still call");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn set_up(setup: &Setup, user: &'static str, api: &Api) -> Result<Records> {
    let target = setup.providers.device(Provider::WebPush)?;
    api.call(target.request("phone")).await?;
    let group = format!("team-{user}");
    api.create_conversation(
        ConversationKind::Group,
        Some(group.as_str().into()),
        "Team",
        &["invited", "invited-again"],
    )
    .await?;
    let conversation_id = group.clone();
    let created = api
        .call(v1::CreateInviteCodeRequest { conversation_id })
        .await?;
    api.call(v1::ScheduleMessageRequest {
        conversation_id: group.clone(),
        client_message_id: "later".to_owned(),
        content: Some(text("later")),
        send_at_ms: i64::try_from((since_epoch() + SCHEDULED_AFTER).as_millis())?,
        ..Default::default()
    })
    .await?;
    Ok(Records {
        user,
        group,
        invite_code: created.invite_code,
        target,
    })
}

/// Checks that the last attempt of each remaining target was rejected.
fn check_rejected(devices: Vec<v1::Device>) -> Result<()> {
    for target in devices.into_iter().filter_map(|device| device.push_target) {
        let result = target.last_result.context("no attempt yet")?;
        ensure!(result.outcome() == Outcome::Rejected, "{result:?}");
    }
    Ok(())
}

impl Records {
    async fn check(&self, sender: &Api, is_trusted: bool) -> Result<()> {
        let own = sender.as_user(self.user)?;
        let direct = ConversationId::direct("sender", self.user);
        let sent = sender.send(direct, text("secret")).await?;
        if is_trusted {
            notified(&self.target, &about(Kind::Message, &sent), NOTIFIED_LIMIT).await?;
        } else {
            eventually(NOTIFIED_LIMIT, async || {
                has_only(&self.target, &[]).context("the thief reads the message")?;
                check_rejected(own.call(v1::ListDevicesRequest {}).await?.devices)
            })
            .await?;
            has_only(&self.target, &[])?;
        }

        let conversation_id = self.group.clone();
        let shown = own
            .call(v1::GetConversationRequest {
                conversation_id,
                preview: false,
            })
            .await?;
        let shown = shown.conversation.context("no group")?.invite_code;
        ensure!((shown == self.invite_code) == is_trusted, "{shown:?}");
        let join = v1::JoinConversationRequest {
            conversation_id: self.group.clone(),
            invite_code: self.invite_code.clone(),
            ..Default::default()
        };
        let joined = sender.as_user("eve")?.call(join).await;
        ensure!(joined.is_ok() == is_trusted, "{joined:?}");

        // An API key has added the user, and a token has only invited them.
        let is_member = self.user.ends_with("-key");
        let accepted = sender.as_user("invited")?.call(accept(&self.group)).await;
        ensure!(
            accepted.is_ok() == (is_trusted || is_member),
            "{accepted:?}"
        );

        let expected = (!is_trusted).then_some("CREDENTIAL_INVALID");
        eventually(SCHEDULED_AFTER + NOTIFIED_LIMIT, async || {
            let listed = own
                .call(v1::ListScheduledMessagesRequest::default())
                .await?;
            let reason = listed
                .messages
                .first()
                .map(|one| one.failure_reason.as_str());
            ensure!(reason == expected, "{listed:?}");
            Ok(())
        })
        .await
    }
}
