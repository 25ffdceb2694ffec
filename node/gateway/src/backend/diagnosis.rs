//! `ListRecentErrors`, `CheckToken` and `TestWebhook`: why an integration fails.
//!
//! Developers of an application backend call these. Each node keeps its recent errors only in its
//! own memory, so a list asks all nodes and merges their answers.

use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_api::recent_errors;
use carillon_auth::caller::Caller;
use carillon_core::{ConversationId, NodeId, UserId};
use carillon_proto::v1::{self, recent_error::Kind};
use carillon_webhooks::client::WebhookClient;
use carillon_webhooks::events;
use futures_util::future::join_all;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout_at};

use crate::WEBHOOK_CALLS_CONCURRENT_MAX;
use crate::backend::Call;

/// A node that does not return its recent errors within this time counts as unreachable.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

impl Call {
    pub(super) async fn list_recent_errors(
        &self,
        request: v1::ListRecentErrorsRequest,
    ) -> Result<v1::ListRecentErrorsResponse, Failure> {
        // The ids are parsed only to reject an invalid filter, which would silently match nothing.
        if !request.user_id.is_empty() {
            UserId::copied(&request.user_id)?;
        }
        if !request.conversation_id.is_empty() {
            ConversationId::copied(&request.conversation_id)?;
        }
        if Kind::try_from(request.kind).is_err() {
            let message = format!("unknown kind {}", request.kind);
            return Err(Failure::new(Reason::InvalidRequest, message));
        }
        let deadline = self.deadline.min(Instant::now() + NODE_TIMEOUT);
        Ok(self.recent_errors(&request, deadline).await)
    }

    /// The entries of all nodes that answer before `deadline`.
    pub(super) async fn recent_errors(
        &self,
        request: &v1::ListRecentErrorsRequest,
        deadline: Instant,
    ) -> v1::ListRecentErrorsResponse {
        let meta = self.gateway.cluster.meta();
        let nodes: Vec<NodeId> = meta.map.nodes.iter().map(|node| node.node_id).collect();
        let mut asked = Vec::new();
        for node in &nodes {
            asked.push(self.recent_errors_of(*node, request, deadline));
        }
        let answers = join_all(asked).await;

        let mut page = v1::ListRecentErrorsResponse::default();
        for (node, answer) in nodes.iter().zip(answers) {
            let Some(answer) = answer else {
                page.unreachable_node_ids.push(node.0);
                continue;
            };
            page.has_more |= answer.has_more;
            for mut entry in answer.errors {
                entry.node_id = node.0;
                page.errors.push(entry);
            }
        }
        recent_errors::keep_newest(&mut page, request);
        page
    }

    /// The answer of one node; `None` if it gives none in time.
    async fn recent_errors_of(
        &self,
        node: NodeId,
        request: &v1::ListRecentErrorsRequest,
        deadline: Instant,
    ) -> Option<v1::ListRecentErrorsResponse> {
        if node == self.gateway.cluster.me() {
            return Some(recent_errors::list(request));
        }
        let client = self.gateway.accounts.calls.client(node).ok()?;
        let answer = timeout_at(deadline, client.list_recent_errors(request.clone())).await;
        answer.ok()?.ok()
    }

    /// Runs the checks that a call with this token would have to pass.
    pub(super) async fn check_token(
        &self,
        request: v1::CheckTokenRequest,
    ) -> Result<v1::CheckTokenResponse, Failure> {
        let token = &request.token;
        if token.is_empty() {
            let message = "token is empty; give a user's token";
            return Err(Failure::new(Reason::InvalidRequest, message));
        }

        let mut answer = v1::CheckTokenResponse::default();
        match self.gateway.admission.security.explain_token(token) {
            None => {
                let message = "the cluster is in development mode, and ignores all tokens; set \
                               auth.jwks to check them";
                answer.checks.push(check("development", true, message));
            }
            Some((token, steps)) => {
                for step in steps {
                    answer
                        .checks
                        .push(check(step.name, step.passed, &step.message));
                }
                if let Some(token) = token {
                    answer.user_id.clone_from(&token.user_id);
                    let caller = Caller::User(token);
                    let of_account = self.check_user_of_token(&caller, &answer.user_id).await;
                    answer.checks.extend(of_account);
                }
            }
        }

        answer.accepted = answer.checks.iter().all(|check| check.passed);
        Ok(answer)
    }

    /// The checks of a valid token that depend on its user.
    async fn check_user_of_token(&self, caller: &Caller, user_id: &str) -> Vec<v1::TokenCheck> {
        let user = match UserId::copied(user_id) {
            Ok(user) => user,
            Err(error) => return vec![check("id", false, &error.to_string())],
        };
        let id = check("id", true, "the user's id is valid");
        let not_revoked = check("revocation", true, "the token is not revoked");
        let accounts = &self.gateway.accounts;
        match accounts.check_account(caller, &user, self.deadline).await {
            Ok(()) => {
                let message = "the user is neither banned nor deleted";
                vec![id, not_revoked, check("ban", true, message)]
            }
            // `check_token` has passed the token's own expiry, so this reason means a revocation.
            Err(failure) if failure.reason == Reason::TokenExpired => {
                vec![id, check("revocation", false, &failure.message)]
            }
            // A ban or a deletion. If the account cannot be read, `check_account` does not fail for
            // that: it uses the last known restrictions.
            Err(failure) => vec![id, not_revoked, check("ban", false, &failure.message)],
        }
    }

    /// Posts one test event from this node, without retries, and returns the backend's result.
    pub(super) async fn test_webhook(
        &self,
        _: v1::TestWebhookRequest,
    ) -> Result<v1::TestWebhookResponse, Failure> {
        let (client, _turn) = self.webhook()?;
        let mut event = events::test();
        events::set_generation(&mut event, &self.gateway.history_generation());
        Ok(v1::TestWebhookResponse {
            result: Some(client.post_once(event, self.deadline).await),
            node_id: self.gateway.cluster.me().0,
        })
    }

    /// The client of the webhook, and this call's permit to use it. The caller must hold the permit
    /// until its requests have ended.
    pub(super) fn webhook(&self) -> Result<(&WebhookClient, SemaphorePermit<'_>), Failure> {
        let client = self.gateway.webhook.as_deref().ok_or_else(|| {
            let message = "the cluster has no webhook; add [webhooks] to its configuration";
            Failure::new(Reason::WebhookNotConfigured, message)
        })?;
        let turn = self.gateway.webhook_calls.try_acquire().map_err(|_| {
            let max = WEBHOOK_CALLS_CONCURRENT_MAX as u64;
            // All permits are taken, so this call would be number `max + 1`.
            Failure::rate_limited("webhook_calls_concurrent_max", max, max + 1)
        })?;
        Ok((client, turn))
    }
}

fn check(name: &str, passed: bool, message: &str) -> v1::TokenCheck {
    v1::TokenCheck {
        name: name.to_owned(),
        passed,
        message: message.to_owned(),
    }
}
