//! The actor of an admin call, for the event log. It has no influence on access control.

use carillon_auth::caller::Caller;
use carillon_base::error::Failure;
use carillon_control::map::{ACTOR_BYTES_MAX, Actor};
use carillon_proto::ACTOR_METADATA_KEY;
use tonic::{Request, Status};

/// The actor of an admin call: the identity of its credential, and the name that the caller gave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AdminActor(pub(super) Actor);

impl AdminActor {
    /// Reads the actor from a call's metadata and credential. The identity of the credential comes
    /// first, because the caller's name is not verified.
    pub(super) fn of<R>(request: &Request<R>) -> Result<Self, Status> {
        let text = request.metadata().get(ACTOR_METADATA_KEY);
        let text = text.and_then(|text| text.to_str().ok()).unwrap_or_default();
        let name = text.trim();
        if name.len() > ACTOR_BYTES_MAX {
            let (max, actual) = (ACTOR_BYTES_MAX as u64, name.len() as u64);
            return Err(Failure::argument_limit("actor_bytes_max", max, actual).into_status());
        }
        let proved = request.extensions().get().and_then(Caller::name);
        Ok(AdminActor(match (proved, name) {
            (None, "") => Actor::unknown(),
            (None, name) => Actor(name.to_owned()),
            (Some(proved), claimed) if claimed.is_empty() || claimed == proved => {
                Actor(proved.to_owned())
            }
            (Some(proved), claimed) => {
                let mut both = format!("{proved} for {claimed}");
                both.truncate(both.floor_char_boundary(ACTOR_BYTES_MAX));
                Actor(both)
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use carillon_auth::identity::{Identity, Role};

    use super::*;

    fn request(name: &str) -> Request<()> {
        let mut request = Request::new(());
        let name = name.parse().expect("ascii");
        request.metadata_mut().insert(ACTOR_METADATA_KEY, name);
        request
    }

    fn of(name: &str) -> Result<AdminActor, Status> {
        AdminActor::of(&request(name))
    }

    #[test]
    fn actor_defaults_to_unknown_and_has_a_maximum_length() {
        let unknown = AdminActor(Actor::unknown());
        assert_eq!(AdminActor::of(&Request::new(())).expect("allowed"), unknown);
        assert_eq!(of("  ").expect("allowed"), unknown);
        let ann = AdminActor(Actor("ann@desk".to_owned()));
        assert_eq!(of("ann@desk").expect("allowed"), ann);
        assert!(of(&"a".repeat(ACTOR_BYTES_MAX)).is_ok());
        let long = of(&"a".repeat(ACTOR_BYTES_MAX + 1)).expect_err("too long");
        assert_eq!(long.code(), tonic::Code::InvalidArgument);
    }

    #[test]
    fn authenticated_identity_precedes_claimed_name() {
        let owner = Identity {
            cluster: "demo".to_owned(),
            role: Role::Admin,
            name: "operator".to_owned(),
        };
        let of = |name: &str| {
            let mut request = request(name);
            let caller = Caller::Operator(owner.clone());
            request.extensions_mut().insert(caller);
            AdminActor::of(&request).expect("allowed").0.0
        };
        assert_eq!(of(""), "operator");
        assert_eq!(of("operator"), "operator");
        assert_eq!(of("ann@desk"), "operator for ann@desk");
        assert_eq!(of(&"a".repeat(ACTOR_BYTES_MAX)).len(), ACTOR_BYTES_MAX);
    }
}
