use prost_reflect::Kind;

use crate::methods::Method;

/// A change of who may call a method must be deliberate, so it also needs a change of
/// `expected.txt`. A new method needs no line there.
#[test]
fn policies_of_existing_methods_are_unchanged() {
    let list = |items: &[&str]| match items {
        [] => "none".to_owned(),
        _ => items.join(","),
    };
    for line in include_str!("expected.txt").lines().skip(1) {
        let (name, expected) = line.split_once(' ').expect("a method and its policy");
        let method = Method::all().find(|one| format!("{}.{}", one.service(), one.name()) == name);
        let policy = method.expect(name).policy();
        let actual = format!(
            "{:?} {} {:?} {:?} {:?} {} {:?}",
            policy.audit,
            list(policy.console),
            policy.content,
            policy.quota,
            policy.exempt,
            list(policy.subjects),
            policy.rights
        );
        assert_eq!(actual, expected, "{name}");
    }
}

#[test]
fn subjects_are_text_fields_of_the_request() {
    for method in Method::all() {
        for path in method.policy().subjects {
            let mut kind = Kind::Message(method.descriptor().input());
            for name in path.trim_end_matches('?').split('.') {
                let field = kind.as_message().expect(path).get_field_by_name(name);
                kind = field.expect(path).kind();
            }
            assert_eq!(kind, Kind::String, "{}: {path}", method.name());
        }
    }
}

#[test]
fn descriptors_for_reflection_have_the_policies() {
    for method in Method::all() {
        let options = method.descriptor().options();
        let has_policy = options.extensions().any(|(one, _)| one.name() == "policy");
        assert!(has_policy, "{}", method.name());
    }
}
