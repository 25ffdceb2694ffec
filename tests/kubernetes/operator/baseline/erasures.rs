//! The erasure of users and of tenants, which cluster version 2 adds, on data of the baseline.

use anyhow::{Context as _, Result, ensure};
use carillon_e2e::chat::{ChatCluster, Trial};
use carillon_proto::v1::{self, ErasureState};
use carillon_tests::access::Target;
use carillon_tests::{eventually, rpc};

use super::threads::{ROOTS, STEP_LIMIT, store_history};

const GROUP: &str = "farewell";
/// The user who is erased, and the one who reads his messages.
const LEAVER: &str = "old-leaver";
const READER: &str = "old-reader";
/// The tenant that is erased, and its neighbour.
const TENANTS: [&str; 2] = ["acme", "globex"];

async fn target(chat: &ChatCluster) -> Result<Target> {
    chat.access().await?.target(&chat.address().await?)
}

fn is_hidden(state: ErasureState) -> bool {
    matches!(state, ErasureState::Hidden | ErasureState::Finished)
}

/// Returns how many of these messages still have their content.
async fn readable(chat: &ChatCluster, reader: &str, id: &str, seqs: &[u64]) -> Result<usize> {
    let request = rpc::as_user(reader, rpc::seqs_request(id, seqs.iter().copied()));
    let page = target(chat).await?.chat().list_messages(request).await?;
    let messages = page.get_ref().messages.iter();
    Ok(messages.filter_map(v1::Message::content).count())
}

/// Stores cold and hot messages of the user who will be erased.
pub async fn store_user(trial: &Trial) -> Result<()> {
    store_history(trial, GROUP, LEAVER, READER).await
}

/// Erases the user as an app does, and waits until his messages are hidden.
pub async fn erase_user(chat: &ChatCluster) -> Result<()> {
    let before = readable(chat, READER, GROUP, &ROOTS).await?;
    ensure!(before == ROOTS.len(), "only {before} messages are readable");
    let backend = target(chat).await?.backend();
    eventually(STEP_LIMIT, async || {
        let user_id = LEAVER.to_owned();
        let request = v1::EraseUserRequest { user_id };
        Ok(backend.clone().erase_user(request).await?)
    })
    .await?;
    eventually(STEP_LIMIT, async || {
        let user_id = LEAVER.to_owned();
        let request = v1::GetErasureRequest { user_id };
        let response = backend.clone().get_erasure(request).await?.into_inner();
        let erasure = response.erasure.context("no erasure")?;
        ensure!(is_hidden(erasure.state()), "{erasure:?}");
        Ok(())
    })
    .await?;
    check_user_is_erased(chat).await
}

/// Waits until the cluster shows neither the user's cold message nor his hot one.
pub async fn check_user_is_erased(chat: &ChatCluster) -> Result<()> {
    eventually(STEP_LIMIT, async || {
        let left = readable(chat, READER, GROUP, &ROOTS).await?;
        ensure!(left == 0, "{left} messages of an erased user are readable");
        Ok(())
    })
    .await
}

/// Returns the two users of a tenant, and their direct conversation.
fn direct_of(tenant: &str) -> [String; 3] {
    let (ann, bob) = (format!("{tenant}.ann"), format!("{tenant}.bob"));
    let direct = rpc::direct_id(&ann, &bob);
    [ann, bob, direct]
}

/// Stores one message in each tenant.
pub async fn store_tenants(chat: &ChatCluster) -> Result<()> {
    for [ann, _, direct] in TENANTS.map(direct_of) {
        let request = rpc::as_user(&ann, rpc::send_request(&direct, "old", rpc::text("old")));
        target(chat).await?.chat().send_message(request).await?;
    }
    Ok(())
}

/// Erases one tenant. Its neighbour must keep its message.
pub async fn erase_tenant(chat: &ChatCluster) -> Result<()> {
    let backend = target(chat).await?.backend();
    let [erased, neighbour] = TENANTS;
    let request = v1::ListTenantConversationsRequest {
        tenant: erased.to_owned(),
        ..Default::default()
    };
    let listed = eventually(STEP_LIMIT, async || {
        let mut backend = backend.clone();
        Ok(backend.list_tenant_conversations(request.clone()).await?)
    });
    let listed = listed.await?.into_inner().conversation_ids;
    let [_, bob, direct] = direct_of(erased);
    ensure!(listed == [direct.as_str()], "the tenant has {listed:?}");

    eventually(STEP_LIMIT, async || {
        let tenant = erased.to_owned();
        let request = v1::EraseTenantRequest { tenant };
        Ok(backend.clone().erase_tenant(request).await?)
    })
    .await?;
    eventually(STEP_LIMIT, async || {
        let request = v1::GetTenantRequest {
            tenant: erased.to_owned(),
            with_counts: false,
        };
        let response = backend.clone().get_tenant(request).await?.into_inner();
        let erasure = response.tenant.and_then(|tenant| tenant.erasure);
        let erasure = erasure.context("no erasure")?;
        ensure!(is_hidden(erasure.state()), "{erasure:?}");
        Ok(())
    })
    .await?;
    let left = readable(chat, &bob, &direct, &[1]).await;
    ensure!(!matches!(left, Ok(1)), "the erased tenant has its message");
    let [_, bob, direct] = direct_of(neighbour);
    let kept = readable(chat, &bob, &direct, &[1]).await?;
    ensure!(kept == 1, "the neighbour has lost its message");
    Ok(())
}
