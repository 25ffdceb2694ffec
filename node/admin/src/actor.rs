//! The actor of an admin call, for the event log. It has no influence on access control.
//!
//! The actor says who has caused a change. A caller may claim a name in the call's metadata. If the
//! certificate `operator` claims `ann@desk`, the actor is `operator for ann@desk`.

use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_control::map::{ACTOR_BYTES_MAX, Actor};
use carillon_proto::ACTOR_METADATA_KEY;
use http::HeaderMap;

/// Reads the actor from a call's metadata and credential. The identity of the credential comes
/// first, because the caller's name is not verified.
pub(super) fn actor_of(caller: &Caller, headers: &HeaderMap) -> Result<Actor, Failure> {
    let text = headers.get(ACTOR_METADATA_KEY);
    // A name that is not printable ASCII counts as missing.
    let text = text.and_then(|text| text.to_str().ok()).unwrap_or_default();
    let name = text.trim();
    if name.len() > ACTOR_BYTES_MAX {
        let (max, actual) = (ACTOR_BYTES_MAX as u64, name.len() as u64);
        return Err(Failure::argument_limit("actor_bytes_max", max, actual));
    }
    Ok(match (caller.name(), name) {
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
    })
}

#[cfg(test)]
mod tests {
    use carillon_auth::identity::{Identity, Role};

    use super::*;

    fn headers(name: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(ACTOR_METADATA_KEY, name.parse().expect("ascii"));
        headers
    }

    fn of(name: &str) -> Result<Actor, Failure> {
        actor_of(&Caller::Anyone, &headers(name))
    }

    #[test]
    fn actor_defaults_to_unknown_and_has_a_maximum_length() {
        let unknown = Actor::unknown();
        assert_eq!(
            actor_of(&Caller::Anyone, &HeaderMap::new()).expect("allowed"),
            unknown
        );
        assert_eq!(of("  ").expect("allowed"), unknown);
        let ann = Actor("ann@desk".to_owned());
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
        let caller = Caller::Operator(owner);
        let of = |name: &str| actor_of(&caller, &headers(name)).expect("allowed").0;
        assert_eq!(of(""), "operator");
        assert_eq!(of("operator"), "operator");
        assert_eq!(of("ann@desk"), "operator for ann@desk");
        assert_eq!(of(&"a".repeat(ACTOR_BYTES_MAX)).len(), ACTOR_BYTES_MAX);
    }
}
