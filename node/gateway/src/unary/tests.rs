//! Tests of the checks that unary calls share.

use super::*;

#[test]
fn parses_grpc_timeouts() {
    let cases = [
        ("10S", Some(Duration::from_secs(10))),
        ("2H", Some(Duration::from_secs(7_200))),
        ("3M", Some(Duration::from_secs(180))),
        ("250m", Some(Duration::from_millis(250))),
        ("99999999u", Some(Duration::from_micros(99_999_999))),
        ("5n", Some(Duration::from_nanos(5))),
        ("999999999S", None),
        ("S", None),
        ("", None),
        ("1é", None),
        ("+1S", None),
        ("1s", None),
    ];
    for (text, expected) in cases {
        assert_eq!(parse_timeout(text), expected, "{text}");
    }
}

#[test]
fn user_metadata_is_required() {
    let mut metadata = HeaderMap::new();
    let missing = user_of(&metadata).expect_err("no user");
    assert_eq!(missing.reason, Reason::UserIdRequired);
    metadata.insert(USER_METADATA_KEY, "a b".parse().expect("metadata"));
    let invalid = user_of(&metadata).expect_err("a space");
    assert_eq!(invalid.reason, Reason::InvalidId);
    metadata.insert(USER_METADATA_KEY, "alice".parse().expect("metadata"));
    assert_eq!(user_of(&metadata).expect("alice").as_str(), "alice");
}
