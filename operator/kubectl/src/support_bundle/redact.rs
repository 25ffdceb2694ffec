//! Redacts everything that looks like a secret, in objects and in text. Pure.
//!
//! The program does not read Secrets for a support bundle. This module handles secrets in wrong
//! places: in environment variables, arguments, annotations and logs. It redacts too much rather
//! than too little.
//!
//! A secret is recognised by its name (`password=x`), by its format (an API key or a JWT), or as a
//! private key in PEM.

use carillon_auth::api_keys::SECRET_PREFIX;
use serde_json::Value;

/// Replacement for a secret.
pub(super) const HIDDEN: &str = "(redacted)";
/// Keys with a complete object or spec. They would repeat everything that is redacted
/// elsewhere.
const COPIES: [&str; 6] = [
    LAST_APPLIED,
    "carillon.dev/spec",
    "carillon.dev/config",
    "lastValidSpec",
    "lastGoodSpec",
    "revisionSpecs",
];
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Parts of names whose values are secrets.
const SECRET_NAMES: [&str; 10] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "credential",
    "apikey",
    "privatekey",
    "authorization",
    "cookie",
];
/// Fields whose names look like secrets, but that only refer to a Secret.
const REFERENCES: [&str; 2] = ["secretName", "tokenSecretName"];
/// Minimum length of an API key's secret, without its prefix.
/// A generated one has 43 characters: 32 random bytes in Base64.
const API_KEY_CHARS_MIN: usize = 40;
/// The markers around a private key, which include its type.
const KEY_MARK: &str = "PRIVATE KEY-----";
const BEGIN_MARK: &str = "-----BEGIN ";
const END_MARK: &str = "-----END ";

/// Redacts a Kubernetes object, and removes fields that only the API server needs.
pub(super) fn object(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("managedFields");
            // An environment variable has its name and its value in two fields.
            let named = fields
                .get("name")
                .and_then(Value::as_str)
                .is_some_and(is_secret_name);
            for (name, value) in fields.iter_mut() {
                let hide = COPIES.contains(&name.as_str())
                    || (named && name == "value")
                    || (is_secret_name(name) && !REFERENCES.contains(&name.as_str()));
                match value {
                    // Only a text is replaced as a whole. An object under such a name, as
                    // `secretKeyRef`, mostly refers to a Secret, so its fields are checked one by
                    // one.
                    Value::String(text) if hide => HIDDEN.clone_into(text),
                    value => object(value),
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(object),
        Value::String(said) => *said = text(said),
        _ => {}
    }
}

/// Ignores case and separators, so `API_KEY`, `api-key` and `apiKey` all match.
fn is_secret_name(name: &str) -> bool {
    let letters = name.chars().filter(char::is_ascii_alphabetic);
    let plain: String = letters.map(|letter| letter.to_ascii_lowercase()).collect();
    SECRET_NAMES.iter().any(|secret| plain.contains(secret))
}

/// Redacts a text such as a log or a configuration.
pub(super) fn text(said: &str) -> String {
    let mut kept = String::with_capacity(said.len());
    let mut rest = said;
    while let Some((before, from)) = private_key(rest) {
        words(before, &mut kept);
        kept.push_str(HIDDEN);
        // If the end of a key is missing, redact the rest of the text.
        let end = from.find(END_MARK).map(|end| &from[end..]);
        let end = end.and_then(|end| Some(&end[end.find(KEY_MARK)? + KEY_MARK.len()..]));
        rest = end.unwrap_or_default();
    }
    words(rest, &mut kept);
    kept
}

/// Splits a text before its first private key. If the start of that key is missing, as in the tail
/// of a log, the key begins with the text.
/// The second part runs to the end of the text, and the caller finds the key's end in it.
fn private_key(said: &str) -> Option<(&str, &str)> {
    let mark = said.find(KEY_MARK)?;
    let Some(begin) = said[..mark].rfind(BEGIN_MARK) else {
        return Some(("", said));
    };
    Some((&said[..begin], &said[begin + BEGIN_MARK.len()..]))
}

/// Copies words and separators, and redacts secrets. A word is a secret if it follows the name of a
/// secret and an assignment. In quotes, all words up to the closing quote are.
fn words(said: &str, kept: &mut String) {
    let is_word = |c: char| c.is_ascii_alphanumeric() || "_-./+~".contains(c);
    let mut rest = said;
    let mut hide = false;
    while !rest.is_empty() {
        // Each pass takes one word, and the separators (`gap`) up to the next one.
        let (word, behind) = rest.split_at(rest.find(|c| !is_word(c)).unwrap_or(rest.len()));
        let (gap, next) = behind.split_at(behind.find(is_word).unwrap_or(behind.len()));
        let hidden = !word.is_empty() && (hide || is_secret(word));
        kept.push_str(if hidden { HIDDEN } else { word });
        kept.push_str(gap);
        rest = next;

        // Decide whether the next word is a secret.
        hide = (is_secret_name(word) && gives_value(gap))
            || (word.eq_ignore_ascii_case("bearer") && gap == " ")
            // A scheme is between the name of the header and the secret.
            || (hidden && ["bearer", "basic"].contains(&word.to_ascii_lowercase().as_str()));
        // A quoted secret may have several words. Skip to its closing quote, or the end of the
        // line.
        if hide && let Some(quote @ ('"' | '\'')) = gap.chars().last() {
            let end = rest.find([quote, '\n']).unwrap_or(rest.len());
            if end > 0 {
                kept.push_str(HIDDEN);
            }
            rest = &rest[end..];
            hide = false;
        }
    }
}

/// Whether a separator assigns a value: it has `=` or `:`, and otherwise only quotes and spaces.
fn gives_value(gap: &str) -> bool {
    gap.contains(['=', ':']) && gap.chars().all(|c| "=: \t\"'\\".contains(c))
}

/// Whether a word has the format of an API key or a user token.
fn is_secret(word: &str) -> bool {
    let is_api_key = word.find(SECRET_PREFIX).is_some_and(|at| {
        let secret = &word[at + SECRET_PREFIX.len()..];
        // Long names of metrics match too, but have only lower-case letters.
        secret.len() >= API_KEY_CHARS_MIN
            && secret.contains(|c: char| c.is_ascii_uppercase() || c.is_ascii_digit())
    });
    // The base64 form of a JSON header begins with `eyJ`, which stands for `{"`. A JWT has
    // three parts, and so two dots.
    let is_jwt = word
        .find("eyJ")
        .is_some_and(|at| word[at..].matches('.').count() >= 2);
    is_api_key || is_jwt
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn environment_variables_are_redacted_but_keep_their_names() {
        let mut pod = json!({
            "metadata": {
                "name": "chat-0",
                "managedFields": [{"manager": "kubectl"}],
                "annotations": {
                    "kubectl.kubernetes.io/last-applied-configuration": "{\"all\":\"of it\"}",
                    "example.com/vault-token": "s.1234",
                    "carillon.dev/revision": "abc",
                },
            },
            "spec": {
                "automountServiceAccountToken": false,
                "containers": [{
                    "args": ["--password=hunter2", "--config", "/etc/found.toml"],
                    "env": [
                        {"name": "DB_PASSWORD", "value": "hunter2"},
                        {"name": "LEVEL", "value": "debug"},
                        {"name": "JOIN_TOKEN", "valueFrom": {"secretKeyRef": {
                            "name": "chat-join", "key": "token",
                        }}},
                    ],
                }],
                "volumes": [{"name": "tls", "secret": {"secretName": "chat-0-tls"}}],
            },
        });
        object(&mut pod);
        let text = pod.to_string();
        for secret in ["hunter2", "s.1234", "of it", "managedFields"] {
            assert!(!text.contains(secret), "{secret} is in {text}");
        }
        let container = &pod["spec"]["containers"][0];
        assert_eq!(container["args"][0], "--password=(redacted)");
        assert_eq!(container["args"][2], "/etc/found.toml");
        assert_eq!(container["env"][0]["name"], "DB_PASSWORD");
        assert_eq!(container["env"][0]["value"], HIDDEN);
        assert_eq!(container["env"][1]["value"], "debug");
        let source = &container["env"][2]["valueFrom"]["secretKeyRef"];
        assert_eq!(
            (&source["name"], &source["key"]),
            (&json!("chat-join"), &json!("token"))
        );
        assert_eq!(
            pod["spec"]["volumes"][0]["secret"]["secretName"],
            "chat-0-tls"
        );
        assert_eq!(
            pod["metadata"]["annotations"]["carillon.dev/revision"],
            "abc"
        );
    }

    #[test]
    fn assigned_secrets_are_redacted_in_text() {
        for (said, kept) in [
            (
                "[join]\ntoken = \"none\"\n",
                "[join]\ntoken = \"(redacted)\"\n",
            ),
            ("password: correct horse", "password: (redacted) horse"),
            ("password='correct horse' x", "password='(redacted)' x"),
            (
                r#"{"join_token":"a b","n":1}"#,
                r#"{"join_token":"(redacted)","n":1}"#,
            ),
            (
                r#"{\"api_key\":\"ab\",\"n\":1}"#,
                r#"{\"api_key\":\"(redacted)"#,
            ),
            (
                "authorization: Bearer abc.def",
                "authorization: (redacted) (redacted)",
            ),
            ("Bearer abc, and more", "Bearer (redacted), and more"),
            ("no token was given", "no token was given"),
            ("secret=", "secret="),
            (
                "key = \"/etc/carillon/tls/tls.key\"",
                "key = \"/etc/carillon/tls/tls.key\"",
            ),
        ] {
            let text = text(said);
            assert!(text.starts_with(kept), "{said} became {text}");
        }
    }

    #[test]
    fn api_keys_and_tokens_are_redacted_by_format() {
        let (secret, _) = carillon_auth::api_keys::make("demo", &[]).expect("creates an API key");
        let token = "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJhbGljZSJ9.c2lnbmF0dXJl";
        let said = text(&format!("alice used {secret} and {token}, then left"));
        assert_eq!(said, "alice used (redacted) and (redacted), then left");
        let metric = "carillon_store_compaction_pending_bytes_of_all_levels_estimate";
        assert_eq!(text(metric), metric);
    }

    #[test]
    fn private_keys_are_redacted_completely() {
        let key = "-----BEGIN EC PRIVATE KEY-----\nMHcCAQEE\nabc=\n-----END EC PRIVATE KEY-----";
        let certificate = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----";
        let said = text(&format!("{certificate}\nkey {key}\nend {key}!"));
        assert_eq!(
            said,
            format!("{certificate}\nkey (redacted)\nend (redacted)!")
        );
        let torn = text("before -----BEGIN PRIVATE KEY-----\nMHcC");
        assert_eq!(torn, "before (redacted)");
        let tail = text(&format!("abc=\n-----END PRIVATE KEY-----\nnext {key}!"));
        assert_eq!(tail, "(redacted)\nnext (redacted)!");
    }
}
