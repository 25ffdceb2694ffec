use std::fs;

use super::*;
use crate::api_keys::make;

fn token(user: &str, device: Option<&str>) -> Caller {
    Caller::User(Token {
        user_id: user.to_owned(),
        device_id: device.map(str::to_owned),
        expires_at_s: 100,
        issued_at_s: 0,
        key: crate::tokens::KeyThumbprint::of(b"key"),
        signing_key: Default::default(),
    })
}

fn server(scopes: &[Scope]) -> Caller {
    Caller::Backend(ApiKey {
        name: "billing".to_owned(),
        scopes: scopes.to_vec(),
        console_roles: Vec::new(),
        thumbprint: crate::tokens::KeyThumbprint::of(b"secret"),
        restrictions: Arc::default(),
    })
}

fn operator(role: Role) -> Caller {
    Caller::Operator(Identity {
        cluster: "demo".to_owned(),
        role,
        name: "olga".to_owned(),
    })
}

#[test]
fn user_token_allows_only_its_user_and_device() {
    let alice = token("alice", None);
    alice
        .may_chat_as("alice", Some("phone"), Access::Write)
        .expect("her own");
    assert_eq!(
        alice.may_chat_as("bob", None, Access::Read),
        Err(AuthorizationError::User)
    );
    let phone = token("alice", Some("phone"));
    phone
        .may_chat_as("alice", Some("phone"), Access::Write)
        .expect("its own");
    phone
        .may_chat_as("alice", None, Access::Write)
        .expect("no device is named");
    let other = phone.may_chat_as("alice", Some("laptop"), Access::Read);
    assert_eq!(other, Err(AuthorizationError::Device));
}

#[test]
fn api_key_allows_only_its_scopes() {
    let reads = server(&[Scope::ChatRead]);
    reads
        .may_chat_as("alice", None, Access::Read)
        .expect("in scope");
    let denied = reads
        .may_chat_as("alice", None, Access::Write)
        .expect_err("not in scope");
    assert_eq!(
        denied.to_string(),
        "the API key billing lacks the scope chat.write"
    );
    let writes = server(&[Scope::ChatWrite]);
    for access in [Access::Read, Access::Write] {
        writes
            .may_chat_as("alice", None, access)
            .expect("the scope to write includes reading");
    }
}

#[test]
fn managing_users_requires_users_scope() {
    Caller::Anyone.may_manage_users().expect("in development");
    let users = server(&[Scope::Users]);
    users.may_manage_users().expect("in scope");
    let chats = users.may_chat_as("alice", None, Access::Read);
    assert!(matches!(chats, Err(AuthorizationError::Scope { .. })));
    for caller in [
        server(&[Scope::ChatRead, Scope::ChatWrite]),
        token("alice", None),
        operator(Role::Admin),
    ] {
        caller.may_manage_users().expect_err("not in scope");
    }
}

#[test]
fn moderation_requires_moderation_scope() {
    let moderator = server(&[Scope::Moderation]);
    moderator.may_moderate().expect("in scope");
    moderator.may_manage_users().expect_err("another scope");
    moderator.may_read_messages().expect_err("another scope");
    for caller in [
        server(&[Scope::ChatWrite, Scope::Users]),
        token("alice", None),
        operator(Role::Admin),
    ] {
        caller.may_moderate().expect_err("not in scope");
    }
}

#[test]
fn reading_all_messages_requires_chat_scope() {
    for caller in [
        Caller::Anyone,
        server(&[Scope::ChatRead]),
        server(&[Scope::ChatWrite]),
    ] {
        caller.may_read_messages().expect("in scope");
    }
    for caller in [
        server(&[Scope::Users]),
        token("alice", None),
        operator(Role::Admin),
    ] {
        caller.may_read_messages().expect_err("not in scope");
    }
}

#[test]
fn administration_requires_operator_certificate() {
    operator(Role::Admin)
        .may_administer(Access::Write)
        .expect("an admin");
    operator(Role::Viewer)
        .may_administer(Access::Read)
        .expect("looks");
    operator(Role::Viewer)
        .may_administer(Access::Write)
        .expect_err("changes");
    for caller in [
        operator(Role::Node),
        token("alice", None),
        server(&Scope::ALL),
    ] {
        for access in [Access::Read, Access::Write] {
            caller.may_administer(access).expect_err("no operator");
        }
    }
    for role in [Role::Admin, Role::Viewer, Role::Node] {
        let chats = operator(role).may_chat_as("alice", None, Access::Read);
        assert!(matches!(chats, Err(AuthorizationError::Kind(_))), "{role}");
    }
}

#[test]
fn invalid_credential_file_keeps_previous_credentials() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("keys.toml");
    let (secret, entry) = make("billing", &Scope::ALL).expect("random");
    fs::write(&path, &entry).expect("written");
    let files = CredentialFiles {
        jwks: None,
        api_keys: Some(path.clone()),
    };
    let credentials = Credentials::load(files, TokenRules::default()).expect("usable");
    let authorization = format!("Bearer {secret}");
    let caller = credentials
        .identify(Some(&authorization), 0)
        .expect("known");
    assert!(!credentials.reload().expect("read"), "nothing has changed");
    for bad in ["nonsense", "[[keys]]"] {
        fs::write(&path, bad).expect("written");
        credentials.reload().expect_err(bad);
        credentials.revalidate(&caller, 0).expect("as before");
    }
    fs::remove_file(&path).expect("removed");
    credentials.reload().expect_err("missing");
    credentials
        .identify(Some(&authorization), 0)
        .expect("as before");
    let (_, other) = make("other", &Scope::ALL).expect("random");
    fs::write(&path, other).expect("written");
    assert!(credentials.reload().expect("read"));
    assert_eq!(
        credentials.revalidate(&caller, 0),
        Err(AuthenticationError::UnknownApiKey)
    );
    assert_eq!(
        credentials.identify(Some(&authorization), 0),
        Err(AuthenticationError::UnknownApiKey)
    );
}

#[test]
fn invalid_credential_file_does_not_block_the_other() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let (secret, entry) = make("billing", &Scope::ALL).expect("random");
    let key = "A".repeat(43);
    let jwks = format!("{{\"keys\": [{{\"kty\": \"oct\", \"k\": \"{key}\"}}]}}");
    fs::write(path("jwks"), jwks).expect("written");
    fs::write(path("keys"), entry).expect("written");
    let files = CredentialFiles {
        jwks: Some(path("jwks")),
        api_keys: Some(path("keys")),
    };
    let credentials = Credentials::load(files, TokenRules::default()).expect("usable");
    let authorization = format!("Bearer {secret}");
    credentials
        .identify(Some(&authorization), 0)
        .expect("known");
    fs::write(path("jwks"), "broken").expect("written");
    fs::write(path("keys"), "").expect("written");
    let before = credentials.fingerprint();
    credentials.reload().expect_err("one is broken");
    assert_ne!(
        credentials.fingerprint(),
        before,
        "streams must be checked again"
    );
    let rejected = credentials.identify(Some(&authorization), 0);
    assert_eq!(
        rejected,
        Err(AuthenticationError::UnknownApiKey),
        "the API key was removed"
    );
}

#[test]
fn missing_or_malformed_credential_is_rejected() {
    let credentials = Credentials::load(CredentialFiles::default(), TokenRules::default());
    let credentials = credentials.expect("nothing to read");
    let identify = |given| credentials.identify(given, 0).expect_err("rejected");
    assert_eq!(identify(None), AuthenticationError::Missing);
    assert_eq!(identify(Some("Bearer")), AuthenticationError::Malformed);
    assert_eq!(identify(Some("Basic abc")), AuthenticationError::Malformed);
    assert_eq!(
        identify(Some("Bearer carillon_x")),
        AuthenticationError::UnknownApiKey
    );
    assert_eq!(
        identify(Some("bearer a.b.c")),
        AuthenticationError::NoTokens
    );
}

#[test]
fn revalidation_rejects_expired_token() {
    let credentials = Credentials::load(CredentialFiles::default(), TokenRules::default());
    let credentials = credentials.expect("nothing to read");
    let expired = Err(AuthenticationError::Token(TokenError::Expired));
    assert_eq!(credentials.revalidate(&token("alice", None), 100), expired);
    let gone = credentials.revalidate(&token("alice", None), 99);
    assert_eq!(
        gone,
        Err(AuthenticationError::NoTokens),
        "its key was removed"
    );
    credentials
        .revalidate(&Caller::Anyone, u64::MAX)
        .expect("no authentication");
}

#[test]
fn records_of_api_key_act_while_its_entry_allows_them() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let files = CredentialFiles {
        jwks: None,
        api_keys: Some(file.path().to_owned()),
    };
    let credentials = Credentials::load(files, TokenRules::default()).expect("usable");
    let (secret, entry) = make("app", &[Scope::ChatWrite]).expect("random");
    let (_, same_name) = make("app", &[Scope::ChatWrite]).expect("random");
    let digest = KeyThumbprint::of(secret.as_bytes()).short();
    let expired = "expires_at = '1970-01-01T00:00:01Z'";
    for (text, authenticates, is_trusted) in [
        (entry.clone(), true, true),
        (format!("{entry}retired = true"), false, true),
        (format!("{entry}{expired}"), false, false),
        (format!("{entry}{expired}\nretired = true"), false, true),
        (format!("{entry}users = ['bot']"), true, false),
        (format!("{entry}conversations = ['shop']"), true, false),
        (entry.replace("chat.write", "chat.read"), true, false),
        (same_name, false, false),
    ] {
        fs::write(file.path(), &text).expect("written");
        credentials.reload().expect("usable");
        let found = (
            credentials.api_key(&secret, 9).is_ok(),
            credentials.trusts_api_key(digest, "ann", None, 9),
        );
        assert_eq!(found, (authenticates, is_trusted), "{text}");
    }
}

#[test]
fn key_set_without_a_usable_key_replaces_a_working_one_only_if_it_is_empty() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let write = |keys: &str| fs::write(&file, format!("{{\"keys\": [{keys}]}}")).expect("written");
    write(&format!(
        "{{\"kty\": \"oct\", \"k\": \"{}\"}}",
        "A".repeat(43)
    ));
    let files = CredentialFiles {
        jwks: Some(file.path().to_owned()),
        api_keys: None,
    };
    let credentials = Credentials::load(files, TokenRules::default()).expect("usable");
    let usable = || credentials.issuers()[0].key_counts().0;

    write(r#"{"kty": "oct", "k": "AAAA"}"#);
    credentials.reload().expect_err("the key is too short");
    assert_eq!(usable(), 1);
    write("");
    assert!(credentials.reload().expect("a revocation"));
    assert_eq!(usable(), 0);
}
