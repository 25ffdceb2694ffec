//! Authentication and authorization of callers.
//!
//! [`Credentials`] holds the content of the credential files as last read. Invariant: a file that
//! cannot be read or used changes nothing, and its previous content stays valid.
//!
//! A port turns the credential of a request into a [`Caller`], and the `may_…` methods then decide
//! each call. A scope is a permission of an API key. A bound key works only for the users or
//! conversations that its entry lists. An agent is a person who answers customers in the console.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::api_keys::{ApiKey, ApiKeys, ApiKeysError, SECRET_PREFIX, Scope};
use crate::console::{
    ConsoleRole, ConsoleSession, Login, SESSION_PURPOSE, SessionError, SessionKeys,
    SessionKeysError,
};
use crate::identity::{Identity, Role};
use crate::issuers::{Issuer, IssuerSettings, Issuers, KeyFileError};
use crate::token_checks::{Steps, TokenCheck};
use crate::tokens::{KeyThumbprint, TOKEN_BYTES_MAX, Token, TokenError, TokenRules};

/// An authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// Any caller, without authentication: development mode.
    Anyone,
    /// A user with a token.
    User(Token),
    /// An application backend with an API key.
    Backend(ApiKey),
    /// A customer's backend with a tenant key, and the prefix of that tenant's ids. It acts as any user of
    /// the tenant, and all rules and limits of that user apply to it.
    Tenant(ApiKey, Box<str>),
    /// An operator (admin or viewer) with a certificate.
    Operator(Identity),
    /// A process on the same machine that can access the node's own files.
    Local,
    /// A person in the web console. Only its port creates this caller, and its table of roles
    /// decides each method first.
    Console(Arc<ConsoleSession>),
}

/// Why a caller cannot be authenticated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthenticationError {
    /// The request has no credential.
    #[error(
        "no credential: put a user's token or an API key into the metadata authorization, as \
         \"Bearer ...\""
    )]
    Missing,
    /// The credential does not have the form `Bearer ...`.
    #[error("the metadata authorization must have the form \"Bearer ...\"")]
    Malformed,
    /// The API key with this name has expired.
    #[error("the API key {0} has expired; create a new one with carillon api-key create")]
    KeyExpired(String),
    /// The API key is unknown or was removed.
    #[error("this cluster does not know the API key")]
    UnknownApiKey,
    /// The API key with this name is for a tenant that this cluster cannot have.
    #[error(
        "the tenant of the API key {0} is invalid; set cluster.tenant_separator, and name the tenant \
         without it"
    )]
    InvalidTenant(String),
    /// This cluster has no keys to verify tokens.
    #[error("this cluster accepts no tokens: it has neither auth.jwks nor auth.issuers")]
    NoTokens,
    /// The console's cookie is invalid.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The API key is valid, but not for the console.
    #[error("the API key {0} has no console_roles")]
    NoConsoleRoles(String),
    /// The token is invalid.
    #[error(transparent)]
    Token(#[from] TokenError),
}

/// Why an authenticated caller may not make a call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthorizationError {
    /// The token belongs to another user.
    #[error("the token belongs to another user than the request")]
    User,
    /// The token belongs to another device.
    #[error("the token belongs to another device than the request")]
    Device,
    /// The API key lacks a scope.
    #[error("the API key {name} lacks the scope {scope}")]
    Scope {
        /// The key's name.
        name: String,
        /// The missing scope.
        scope: Scope,
    },
    /// The API key is bound to users or conversations, and the call goes beyond them.
    #[error("the API key {name} is bound, and {problem}; use another key")]
    Bound {
        /// The key's name.
        name: String,
        /// What the key does not allow.
        problem: &'static str,
    },
    /// This kind of credential cannot make the call.
    #[error("{0}")]
    Kind(&'static str),
}

/// Whether a call changes something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// The call only reads.
    Read,
    /// The call changes data.
    Write,
}

impl Caller {
    /// Whether the caller has the limits of a user by default: it has a token, or a tenant key.
    #[must_use]
    pub fn is_user(&self) -> bool {
        matches!(self, Self::User(_) | Self::Tenant(..))
    }

    /// Checks whether the caller may use the chat as this user, and on this device if the call
    /// names one.
    ///
    /// # Errors
    /// [`AuthorizationError`].
    pub fn may_chat_as(
        &self,
        user_id: &str,
        device_id: Option<&str>,
        access: Access,
    ) -> Result<(), AuthorizationError> {
        match self {
            Self::Anyone => Ok(()),
            Self::User(token) if token.user_id != user_id => Err(AuthorizationError::User),
            Self::User(token) => match (&token.device_id, device_id) {
                (Some(own), Some(device)) if own != device => Err(AuthorizationError::Device),
                _ => Ok(()),
            },
            Self::Backend(key) => match &key.restrictions.users {
                Some(users) if !users.contains(user_id) => Err(key.bound(OTHER_USER)),
                _ => key.may(access),
            },
            Self::Tenant(key, prefix) if user_id.starts_with(&**prefix) => key.may(access),
            Self::Tenant(key, _) => Err(key.bound("this user is not of its tenant")),
            // An empty id must not match a session that has no user.
            Self::Console(session) if !user_id.is_empty() && session.user_id == user_id => Ok(()),
            Self::Console(_) => Err(AuthorizationError::Kind(
                "in the console only an agent chats, and only as their own user",
            )),
            Self::Operator(_) | Self::Local => Err(AuthorizationError::Kind(
                "an operator certificate gives no access to conversations; use a user's token or \
                 an API key",
            )),
        }
    }

    /// Checks whether the caller may use this conversation; `None` stands for a call that is not
    /// limited to one. It restricts only two callers. A key that is bound to conversations needs a
    /// listed id. An agent in the console needs a support conversation, but passes with `None`.
    /// The shard checks memberships, also that of the agent in the team.
    ///
    /// # Errors
    /// [`AuthorizationError`].
    pub fn may_use_conversation(&self, id: Option<&str>) -> Result<(), AuthorizationError> {
        match self {
            Self::Backend(key) if key.restrictions.conversations.is_some() => {
                // No list has the empty id, so this rejects a call that names no conversation.
                key.names_conversation(id.unwrap_or_default())
            }
            Self::Console(session) if id.is_some_and(|id| !session.may_answer(id)) => {
                Err(AuthorizationError::Kind(
                    "in the console an agent can use only the support conversations of their teams",
                ))
            }
            _ => Ok(()),
        }
    }

    /// The caller's API key, if it is bound: limited to a list of users or conversations.
    #[must_use]
    pub fn bound_key(&self) -> Option<&ApiKey> {
        match self {
            Self::Backend(key) if key.restrictions.is_bound() => Some(key),
            _ => None,
        }
    }

    /// When the caller's token was issued, in milliseconds since 1970; 0 if the token does not say.
    /// `None` for a caller without a token.
    #[must_use]
    pub fn token_issued_at_ms(&self) -> Option<i64> {
        let Self::User(token) = self else {
            return None;
        };
        Some(i64::try_from(token.issued_at_s.saturating_mul(1_000)).unwrap_or(i64::MAX))
    }

    /// Checks whether the caller may administer the cluster.
    ///
    /// # Errors
    /// [`AuthorizationError`].
    pub fn may_administer(&self, access: Access) -> Result<(), AuthorizationError> {
        match self {
            Self::Anyone | Self::Local => Ok(()),
            // The console's port has checked the method's roles already. An auditor passes as a
            // writer, because the audit log is closed to those who may only read.
            Self::Console(_) if access == Access::Read => Ok(()),
            Self::Console(session) => {
                require_any_role(session, &[ConsoleRole::Admin, ConsoleRole::Auditor])
            }
            Self::Operator(identity) => match (identity.role, access) {
                (Role::Admin, _) | (Role::Viewer, Access::Read) => Ok(()),
                (Role::Viewer, Access::Write) => Err(AuthorizationError::Kind(
                    "a viewer certificate cannot make changes; use an admin certificate",
                )),
                (Role::Node, _) => Err(AuthorizationError::Kind(
                    "a node certificate gives no access to administration; use an admin \
                     certificate",
                )),
            },
            Self::User(_) | Self::Backend(_) | Self::Tenant(..) => Err(AuthorizationError::Kind(
                "administration needs an admin certificate, not a token or an API key",
            )),
        }
    }

    /// Checks whether the caller may manage users: their profiles, bans and deletion.
    ///
    /// # Errors
    /// [`AuthorizationError`].
    pub fn may_manage_users(&self) -> Result<(), AuthorizationError> {
        match self {
            Self::Anyone => Ok(()),
            Self::Console(session) => require_any_role(session, &INSPECTORS),
            Self::Backend(key) if key.scopes.contains(&Scope::Users) => Ok(()),
            Self::Backend(key) => Err(AuthorizationError::Scope {
                name: key.name.clone(),
                scope: Scope::Users,
            }),
            Self::User(_) | Self::Tenant(..) | Self::Operator(_) | Self::Local => Err(
                AuthorizationError::Kind("managing users needs an API key with the scope users"),
            ),
        }
    }

    /// Checks whether the caller may moderate: see reports, and read and delete what users wrote.
    ///
    /// # Errors
    /// [`AuthorizationError`].
    pub fn may_moderate(&self) -> Result<(), AuthorizationError> {
        match self {
            Self::Anyone => Ok(()),
            Self::Console(session) => require_any_role(session, &[ConsoleRole::Moderator]),
            Self::Backend(key) if key.scopes.contains(&Scope::Moderation) => Ok(()),
            Self::Backend(key) => Err(AuthorizationError::Scope {
                name: key.name.clone(),
                scope: Scope::Moderation,
            }),
            Self::User(_) | Self::Tenant(..) | Self::Operator(_) | Self::Local => Err(
                AuthorizationError::Kind("moderation needs an API key with the scope moderation"),
            ),
        }
    }

    /// Checks whether the caller may read the messages of all users, without being one of them.
    ///
    /// # Errors
    /// [`AuthorizationError`].
    pub fn may_read_messages(&self) -> Result<(), AuthorizationError> {
        match self {
            Self::Anyone => Ok(()),
            // The console removes the content from what a developer reads.
            Self::Console(session) => require_any_role(session, &INSPECTORS),
            Self::Backend(key) => key.may(Access::Read),
            Self::User(_) | Self::Tenant(..) | Self::Operator(_) | Self::Local => {
                Err(AuthorizationError::Kind(
                    "reading the messages of all users needs an API key with the scope chat.read",
                ))
            }
        }
    }

    /// The caller's name in logs and records. `None` without authentication.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Anyone => None,
            Self::User(token) => Some(&token.user_id),
            Self::Backend(key) | Self::Tenant(key, _) => Some(&key.name),
            Self::Operator(identity) => Some(&identity.name),
            Self::Local => Some("local"),
            Self::Console(session) => Some(&session.name),
        }
    }
}

/// The roles of the console that inspect users and conversations.
const INSPECTORS: [ConsoleRole; 2] = [ConsoleRole::Developer, ConsoleRole::Moderator];

fn require_any_role(
    session: &ConsoleSession,
    roles: &[ConsoleRole],
) -> Result<(), AuthorizationError> {
    if session.has_any(roles) {
        return Ok(());
    }
    Err(AuthorizationError::Kind("the session lacks a role"))
}

/// Why a bound key may not act as a user, or manage them.
const OTHER_USER: &str = "its list `users` does not have this user";

impl ApiKey {
    /// Checks that the key's list `users` has this user.
    ///
    /// # Errors
    /// [`AuthorizationError::Bound`], also if the key has no such list.
    pub fn names_user(&self, id: &str) -> Result<(), AuthorizationError> {
        match &self.restrictions.users {
            Some(users) if users.contains(id) => Ok(()),
            _ => Err(self.bound(OTHER_USER)),
        }
    }

    /// Checks that the key's list `conversations` has this conversation, or the parent of this thread.
    ///
    /// # Errors
    /// [`AuthorizationError::Bound`], also if the key has no such list.
    pub fn names_conversation(&self, id: &str) -> Result<(), AuthorizationError> {
        // The id of a thread is `thread:SEQ,PARENT`.
        let thread = id
            .strip_prefix("thread:")
            .and_then(|rest| rest.split_once(','));
        let id = thread.map_or(id, |(_, parent)| parent);
        match &self.restrictions.conversations {
            Some(conversations) if conversations.contains(id) => Ok(()),
            _ if id.is_empty() => Err(self.bound("this call is not limited to one conversation")),
            _ => Err(self.bound("its list `conversations` does not have this conversation")),
        }
    }

    /// The error for a call that goes beyond the key's users or conversations.
    #[must_use]
    pub fn bound(&self, problem: &'static str) -> AuthorizationError {
        let name = self.name.clone();
        AuthorizationError::Bound { name, problem }
    }

    fn may(&self, access: Access) -> Result<(), AuthorizationError> {
        let scope = match access {
            Access::Read => Scope::ChatRead,
            Access::Write => Scope::ChatWrite,
        };
        // The scope to write includes reading.
        if self.scopes.contains(&scope) || self.scopes.contains(&Scope::ChatWrite) {
            return Ok(());
        }
        Err(AuthorizationError::Scope {
            name: self.name.clone(),
            scope,
        })
    }
}

/// The files with the credentials of callers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CredentialFiles {
    /// A JSON Web Key Set with the keys that verify tokens.
    pub jwks: Option<PathBuf>,
    /// The API keys.
    pub api_keys: Option<PathBuf>,
}

/// Why the credential files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The keys that verify tokens cannot be used.
    #[error(transparent)]
    TokenKeys(#[from] KeyFileError),
    /// The API keys cannot be used.
    #[error("cannot use {path} (auth.api_keys): {source}")]
    ApiKeys {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: ApiKeysError,
    },
    /// The keys of the console's sessions cannot be used.
    #[error("cannot use {path} (console.session_keys): {source}")]
    SessionKeys {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: SessionKeysError,
    },
}

/// The parsed content of a file, and its bytes, with which a reload detects a change.
struct LoadedFile<T> {
    content: Option<T>,
    bytes: Vec<u8>,
}

/// The credentials of callers, loaded from files.
pub struct Credentials {
    files: CredentialFiles,
    issuers: Issuers,
    api_keys: ArcSwap<LoadedFile<ApiKeys>>,
    tenant_separator: Option<char>,
    session_keys_file: Option<PathBuf>,
    session_keys: ArcSwap<LoadedFile<Arc<SessionKeys>>>,
}

impl Credentials {
    /// Loads the files.
    ///
    /// # Errors
    /// [`CredentialsError`].
    pub fn load(files: CredentialFiles, rules: TokenRules) -> Result<Self, CredentialsError> {
        Ok(Self {
            issuers: Issuers::load(files.jwks.clone(), rules)?,
            api_keys: ArcSwap::from_pointee(load_api_keys(&files)?),
            tenant_separator: None,
            session_keys_file: None,
            session_keys: ArcSwap::from_pointee(session_keys(None)?),
            files,
        })
    }

    /// Also accepts tenant keys, if the cluster has a separator of tenants.
    #[must_use]
    pub fn with_tenant_separator(mut self, separator: Option<char>) -> Self {
        self.tenant_separator = separator;
        self
    }

    /// The caller who uses an API key.
    fn caller_of(&self, key: ApiKey) -> Result<Caller, AuthenticationError> {
        match (&key.restrictions.tenant, self.tenant_separator) {
            (None, _) => Ok(Caller::Backend(key)),
            (Some(tenant), Some(separator)) if !tenant.contains(separator) => {
                let prefix = format!("{tenant}{separator}");
                Ok(Caller::Tenant(key, prefix.into()))
            }
            (Some(_), _) => Err(AuthenticationError::InvalidTenant(key.name)),
        }
    }

    /// Also accepts the console's sessions that a key in this file has signed.
    ///
    /// # Errors
    /// [`CredentialsError`].
    pub fn with_session_keys(mut self, file: Option<PathBuf>) -> Result<Self, CredentialsError> {
        self.session_keys = ArcSwap::from_pointee(session_keys(file.as_deref())?);
        self.session_keys_file = file;
        Ok(self)
    }

    /// The keys of the console's sessions, if it has any.
    #[must_use]
    pub fn session_keys(&self) -> Option<Arc<SessionKeys>> {
        self.session_keys.load().content.clone()
    }

    /// Whether an API key can sign in to the console.
    #[must_use]
    pub fn has_console_keys(&self) -> bool {
        let api_keys = self.api_keys.load();
        let keys = api_keys.content.as_ref();
        keys.is_some_and(ApiKeys::has_console_roles)
    }

    /// Exchanges an API key for a session of the console. An agent's user id is the key's name.
    ///
    /// # Errors
    /// [`AuthenticationError`], also for a user's token.
    pub fn sign_in(&self, secret: &str, now_s: u64) -> Result<ConsoleSession, AuthenticationError> {
        let key = self.api_key(secret, now_s)?;
        if key.console_roles.is_empty() {
            return Err(AuthenticationError::NoConsoleRoles(key.name));
        }
        let login = Login::ApiKey(*key.thumbprint.bytes());
        let (name, roles) = (&key.name, &key.console_roles);
        Ok(ConsoleSession::new(login, name, name, roles))
    }

    /// Authenticates a caller by the console's cookie.
    ///
    /// # Errors
    /// [`AuthenticationError`].
    pub fn identify_session(
        &self,
        cookie: &str,
        now_s: u64,
    ) -> Result<Caller, AuthenticationError> {
        let keys = self.session_keys();
        let keys = keys.ok_or(SessionError::Invalid)?;
        let (mut session, signer) =
            keys.verify::<ConsoleSession>(SESSION_PURPOSE, cookie, now_s)?;
        session.signer = Some(signer);
        self.check_session(&session, now_s)?;
        Ok(Caller::Console(Arc::new(session)))
    }

    /// Checks that a session has not expired, and that its keys have not changed.
    fn check_session(
        &self,
        session: &ConsoleSession,
        now_s: u64,
    ) -> Result<(), AuthenticationError> {
        if session.expires_at_s <= now_s {
            return Err(SessionError::Expired.into());
        }

        let signed = self.session_keys().zip(session.signer);
        let mut is_valid = signed.is_some_and(|(keys, signer)| keys.has(&signer));

        // A session from an API key ends when the key is removed, renamed or expired, or loses a
        // role.
        if let Login::ApiKey(digest) = &session.login {
            let api_keys = self.api_keys.load();
            let keys = api_keys.content.as_ref();
            let key = keys.and_then(|keys| keys.get(&KeyThumbprint(*digest)));
            is_valid &= key.is_some_and(|key| {
                let mut roles = session.roles.iter();
                key.name == session.name
                    && !key.restrictions.has_expired(now_s)
                    && roles.all(|role| key.console_roles.contains(role))
            });
        }

        if is_valid {
            Ok(())
        } else {
            Err(SessionError::Invalid.into())
        }
    }

    fn api_key(&self, secret: &str, now_s: u64) -> Result<ApiKey, AuthenticationError> {
        let api_keys = self.api_keys.load();
        let found = api_keys.content.as_ref().and_then(|keys| keys.find(secret));
        let key = found.ok_or(AuthenticationError::UnknownApiKey)?;
        if key.restrictions.has_expired(now_s) {
            return Err(AuthenticationError::KeyExpired(key.name.clone()));
        }
        Ok(key.clone())
    }

    /// Also accepts the tokens of these issuers, and loads their files.
    ///
    /// # Errors
    /// [`CredentialsError`].
    pub fn with_issuers(mut self, all: Vec<IssuerSettings>) -> Result<Self, CredentialsError> {
        for settings in all {
            self.issuers.add(settings)?;
        }
        Ok(self)
    }

    /// The issuers whose tokens are accepted.
    #[must_use]
    pub fn issuers(&self) -> &[Arc<Issuer>] {
        self.issuers.all()
    }

    /// Reads the files again, and returns whether their content has changed. If one file is
    /// invalid, changes in the others still take effect.
    ///
    /// # Errors
    /// [`CredentialsError`]. The previous content of the invalid file stays valid.
    pub fn reload(&self) -> Result<bool, CredentialsError> {
        let tokens = self.issuers.reload();
        let api_keys = store_if_changed(&self.api_keys, load_api_keys(&self.files));
        let read = session_keys(self.session_keys_file.as_deref());
        let sessions = store_if_changed(&self.session_keys, read);
        // Errors are returned only now, after all files were read. `|` checks all three results.
        Ok(tokens? | api_keys? | sessions?)
    }

    /// A hash of the accepted keys. It shows a change also if [`Self::reload`] fails for another file.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let issuers = self.issuers().iter().map(|issuer| issuer.key_names());
        let (api_keys, session_keys) = (self.api_keys.load(), self.session_keys.load());
        let all = (
            &api_keys.bytes,
            &session_keys.bytes,
            Vec::from_iter(issuers),
        );
        BuildHasherDefault::<DefaultHasher>::default().hash_one(all)
    }

    /// Whether something that an API key has set up, such as a scheduled message or a push target,
    /// may still act. The key must be valid or retired, and its entry must still allow the call.
    /// A *retired* key makes no calls, but stays in the file for this purpose. `digest` is the
    /// short form of the key's thumbprint, by which stored records name it.
    #[must_use]
    pub fn trusts_api_key(
        &self,
        digest: u64,
        user_id: &str,
        conversation_id: Option<&str>,
        now_s: u64,
    ) -> bool {
        let api_keys = self.api_keys.load();
        let keys = api_keys.content.as_ref();
        let Some(key) = keys.and_then(|keys| keys.listed(digest)) else {
            return false;
        };
        let Ok(caller) = self.caller_of(key.clone()) else {
            return false;
        };
        !key.restrictions.has_expired(now_s)
            && caller.may_chat_as(user_id, None, Access::Write).is_ok()
            && caller.may_use_conversation(conversation_id).is_ok()
    }

    /// See [`ApiKeys::expiries`].
    #[must_use]
    pub fn api_key_expiries(&self) -> Vec<(String, u64)> {
        let api_keys = self.api_keys.load();
        api_keys
            .content
            .as_ref()
            .map(ApiKeys::expiries)
            .unwrap_or_default()
    }

    /// Authenticates a caller by the metadata `authorization`.
    ///
    /// # Errors
    /// [`AuthenticationError`].
    pub fn identify(
        &self,
        authorization: Option<&str>,
        now_s: u64,
    ) -> Result<Caller, AuthenticationError> {
        let authorization = authorization.ok_or(AuthenticationError::Missing)?;
        let (scheme, credential) = authorization
            .split_once(' ')
            .ok_or(AuthenticationError::Malformed)?;
        // The scheme is case-insensitive (RFC 7235, section 2.1).
        if !scheme.eq_ignore_ascii_case("bearer") {
            return Err(AuthenticationError::Malformed);
        }

        if credential.starts_with(SECRET_PREFIX) {
            return self.caller_of(self.api_key(credential, now_s)?);
        }
        if self.issuers().is_empty() {
            return Err(AuthenticationError::NoTokens);
        }
        Ok(Caller::User(self.issuers.check(credential, now_s)?))
    }

    /// Verifies a user's token as [`Self::identify`] does. Returns its content if it is valid, and
    /// the checks through the first one that fails.
    #[must_use]
    pub fn explain_token(&self, token: &str, now_s: u64) -> (Option<Token>, Vec<TokenCheck>) {
        let mut steps = Steps::collecting();
        steps.begin("format", || {
            format!(
                "a user's token has three parts in base64url, no crit, no \"Bearer\", and at most \
                 {TOKEN_BYTES_MAX} bytes"
            )
        });
        let checked = if self.issuers().is_empty() {
            Err(AuthenticationError::NoTokens)
        } else {
            let checked = self.issuers.check_in_steps(token, now_s, &mut steps);
            checked.map_err(AuthenticationError::from)
        };
        let checks = steps.end(checked.as_ref().err());
        (checked.ok(), checks)
    }

    /// Checks whether the credential of an authenticated caller is still valid. Streams outlive
    /// their authentication, and a key may expire or leave its file meanwhile.
    ///
    /// # Errors
    /// [`AuthenticationError`] if it is not.
    pub fn revalidate(&self, caller: &Caller, now_s: u64) -> Result<(), AuthenticationError> {
        match caller {
            Caller::User(token) if token.expires_at_s <= now_s => Err(TokenError::Expired.into()),
            Caller::User(_) if self.issuers().is_empty() => Err(AuthenticationError::NoTokens),
            Caller::User(token) if self.issuers.has_key_of(token) => Ok(()),
            Caller::User(_) => Err(TokenError::UnknownKey.into()),
            Caller::Backend(key) | Caller::Tenant(key, _) => {
                let api_keys = self.api_keys.load();

                // `has` compares the whole entry. So a change of its scopes or lists also ends the
                // stream, whose caller has a copy of the old ones.
                let known = api_keys.content.as_ref().is_some_and(|keys| keys.has(key));
                if !known {
                    Err(AuthenticationError::UnknownApiKey)
                } else if key.restrictions.has_expired(now_s) {
                    Err(AuthenticationError::KeyExpired(key.name.clone()))
                } else {
                    Ok(())
                }
            }
            Caller::Console(session) => self.check_session(session, now_s),
            Caller::Anyone | Caller::Operator(_) | Caller::Local => Ok(()),
        }
    }
}

/// Stores the newly read content if it is valid, and returns whether it has changed.
fn store_if_changed<T>(
    file: &ArcSwap<LoadedFile<T>>,
    read: Result<LoadedFile<T>, CredentialsError>,
) -> Result<bool, CredentialsError> {
    let read = read?;
    let changed = read.bytes != file.load().bytes;
    if changed {
        file.store(Arc::new(read));
    }
    Ok(changed)
}

fn load_api_keys(files: &CredentialFiles) -> Result<LoadedFile<ApiKeys>, CredentialsError> {
    let bytes = read(files.api_keys.as_deref())?;
    let content = match &files.api_keys {
        None => None,
        Some(path) => {
            let keys = ApiKeys::parse(&String::from_utf8_lossy(&bytes));
            Some(keys.map_err(|source| CredentialsError::ApiKeys {
                path: path.clone(),
                source,
            })?)
        }
    };
    Ok(LoadedFile { content, bytes })
}

fn session_keys(file: Option<&Path>) -> Result<LoadedFile<Arc<SessionKeys>>, CredentialsError> {
    let bytes = read(file)?;
    let content = match file {
        None => None,
        Some(path) => {
            let keys = SessionKeys::parse(&String::from_utf8_lossy(&bytes));
            let keys = keys.map_err(|source| CredentialsError::SessionKeys {
                path: path.to_owned(),
                source,
            })?;
            Some(Arc::new(keys))
        }
    };
    Ok(LoadedFile { content, bytes })
}

fn read(path: Option<&Path>) -> Result<Vec<u8>, CredentialsError> {
    let Some(path) = path else {
        return Ok(Vec::new());
    };
    std::fs::read(path).map_err(|source| CredentialsError::Read {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests;
