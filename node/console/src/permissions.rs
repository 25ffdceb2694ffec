//! Applies the policy of a method to the roles of a person.
//!
//! Each method of the API declares a **policy**: the console roles that may call it, and how much
//! of what users wrote its response keeps. A method without roles is closed to the console.
//! [`authorize`] enforces the roles; [`methods_of`] only tells the page what to offer.

use carillon_api::error::{Failure, Reason};
use carillon_auth::console::ConsoleSession;
use carillon_proto::methods::Method;
use carillon_proto::policy::Content;

fn may_call(session: &ConsoleSession, method: &Method) -> bool {
    let allowed = method.policy().console;
    session
        .roles
        .iter()
        .any(|role| allowed.contains(&role.name()))
}

/// Checks that a person may call a method, and returns the content that they get.
pub(crate) fn authorize(session: &ConsoleSession, method: &Method) -> Result<Content, Failure> {
    if may_call(session, method) {
        return Ok(method.policy().content);
    }
    let name = method.name();
    let message = match method.policy().console {
        [] => format!("no role may call {name} in the console; use the command line"),
        roles => format!("{name} needs one of these roles: {}", roles.join(", ")),
    };
    Err(Failure::new(Reason::NotAllowed, message))
}

/// The methods that a person may call, such as `Admin.GetCluster`.
pub(crate) fn methods_of(session: &ConsoleSession) -> Vec<String> {
    Method::all()
        .filter(|method| may_call(session, method))
        .map(|method| format!("{}.{}", method.service(), method.name()))
        .collect()
}

#[cfg(test)]
mod tests {
    use carillon_auth::console::ConsoleRole;

    use super::*;

    #[test]
    fn policies_name_known_roles_and_only_the_served_stream() {
        let known = ConsoleRole::ALL.map(ConsoleRole::name);
        for method in Method::all() {
            let name = method.name();
            let is_stream = method.descriptor().is_server_streaming();
            for role in method.policy().console {
                assert!(known.contains(role), "{name} has the unknown role {role}");
                assert!(!is_stream || name == "Connect", "{name} is a stream");
            }
        }
    }

    #[test]
    fn only_moderators_and_agents_get_content() {
        for policy in Method::all().map(Method::policy) {
            match policy.content {
                Content::Hidden => {}
                Content::OfSupport => assert_eq!(policy.console, ["agent"]),
                Content::Shown | Content::WithReason => assert_eq!(policy.console, ["moderator"]),
            }
        }
    }
}
