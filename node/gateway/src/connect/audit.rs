//! The audit records of streams. A stream gets its record with its hello; its frames get none.
//!
//! The hello is the first frame, and names the user. The audit log shows when a credential that is
//! not the user's own acts in that user's name. So streams with a user's token get no record.

use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_core::UserId;
use carillon_proto::methods::Method;
use tokio::time::Instant;

use crate::audit::{Audit, Origin, RecordedCall, Subject};

fn method() -> &'static Method {
    Method::at("/carillon.v1.Chat/Connect").expect("a method of the contract")
}

/// Records a stream in which an API key or an agent in the console acts as a user.
/// `None` for other callers.
pub(super) async fn begin(
    audit: &Audit,
    caller: &Caller,
    origin: &Origin,
    user: &UserId,
    deadline: Instant,
) -> Result<Option<RecordedCall>, Failure> {
    if !matches!(
        caller,
        Caller::Backend(_) | Caller::Tenant(..) | Caller::Console(_)
    ) {
        return Ok(None);
    }
    // The id of the hello is a slice of the receive buffer, which a record must not hold.
    let subject = Subject::as_user(UserId::copied(user.as_str())?);
    let begun = audit.begin(caller, origin, method(), subject, deadline);
    begun.await.map(Some)
}

/// Records a rejected hello, if its caller may not act as its user. Other failures, such as an
/// invalid id, are no denial. `origin` says where the call came from; a stream keeps it only until
/// its start.
pub(super) fn record_denial(
    audit: &Audit,
    caller: &Caller,
    origin: Option<&Origin>,
    user: &[u8],
    failure: &Failure,
) {
    if let Some(origin) = origin.filter(|_| failure.reason == Reason::NotAllowed) {
        let user = UserId::parse(user.to_vec()).ok();
        audit.deny(caller, origin, method(), user, failure);
    }
}
