//! The audit records of logins to the console. If the record cannot be stored, the login succeeds
//! anyway, and only the node's log has it.
//!
//! Equal calls share one record, the `Entry`, which counts them and their results. Successful
//! logins have no limit of records. Failed ones have the limit of rejections, because any stranger
//! can cause them.

use carillon_api::error::Failure;
use carillon_auth::console::{ConsoleRole, ConsoleSession};
use carillon_core::moderation::audit::{AuditName, AuditTarget, AuditText, AuditedCall};
use carillon_ports::listen::ConnectionInfo;
use tokio::time::Instant;

use crate::audit::window::Limit;
use crate::audit::{Audit, OK, RecordedCall, WRITE_TIMEOUT};

/// The actor of a person's records. It has the kind of login, because each kind has its own names.
pub(super) fn actor(session: &ConsoleSession) -> String {
    format!("console/{}/{}", session.login, session.name)
}

fn login(actor: &str, arguments: &str, connection: &ConnectionInfo) -> AuditedCall {
    let address = connection.client_address();
    AuditedCall {
        actor: AuditName::cut(actor),
        on_behalf_of: AuditName::default(),
        method: AuditName::cut("Console.Login"),
        target: AuditTarget::Cluster,
        arguments: AuditText::cut(arguments),
        reason: AuditText::default(),
        address: AuditName::cut(&address.to_string()),
    }
}

impl Audit {
    /// Records a login. Waits for the record only for a short time.
    pub async fn record_login(&self, session: &ConsoleSession, connection: &ConnectionInfo) {
        let roles = format!("roles={}", ConsoleRole::list(&session.roles));
        let call = login(&actor(session), &roles, connection);
        let (entry, number) = self.count(call, Limit::None);
        entry.log();
        // Let the background task write the result, too, before the record's window ends.
        entry.keep_current(Instant::now());
        // A failed write is repeated in the background.
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let _ = self.store(entry.clone(), number, deadline).await;
        let entries = vec![entry];
        RecordedCall { entries }.end(OK);
    }

    /// Records a failed login. `arguments` say how it was tried, and contain no credential.
    pub fn record_failed_login(
        &self,
        arguments: &str,
        connection: &ConnectionInfo,
        failure: &Failure,
    ) {
        self.record_rejection(login("unauthenticated", arguments, connection), failure);
    }
}
