//! Tenants: the customers of one app, whose users never reach each other (decision 0158).
//!
//! A tenant is a prefix of ids. It needs no creation. With the separator `.`, the user `acme.ann` and
//! the group `acme.team` are of the tenant `acme.`.
//!
//! Invariant: all users of a conversation are of its tenant. Only broadcasts span tenants.

use std::borrow::Borrow;
use std::fmt;

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, UserId, parent_of};

/// The maximum length of a tenant's name, in bytes. A UUID (36) fits. A generated group id adds the
/// separator, a letter and 24 digits, which fills the 64 bytes of an id.
pub const TENANT_BYTES_MAX: usize = 38;
/// The punctuation that both user ids and group ids may contain. The Raft log stores the index (see
/// [`Tenancy::bits`]), so the order must not change.
const SEPARATORS: &[u8; 3] = b"._-";

/// How a cluster divides its ids into tenants. By default all ids are of one tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Tenancy {
    separator: Option<u8>,
}

/// The prefix of a tenant's ids, with the separator. It is empty in a cluster without tenants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tenant<'a>(&'a str);

/// An owned [`Tenant`], for records and requests. It is never empty, and sorts like its keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
#[codec(check = TenantId::check)]
pub struct TenantId {
    prefix: String,
}

impl TenantId {
    /// The tenant whose ids begin with exactly this name and separator.
    pub fn from_prefix(prefix: &str) -> Option<TenantId> {
        let tenancy = Tenancy::with_separator(prefix.chars().next_back()?)?;
        let is_whole = tenancy.tenant_of(prefix)?.prefix() == prefix;
        let prefix = prefix.to_owned();
        is_whole.then_some(TenantId { prefix })
    }

    /// The name with the separator.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The name without the separator.
    pub fn name(&self) -> &str {
        &self.prefix[..self.prefix.len() - 1]
    }

    fn check(&self) -> Result<(), &'static str> {
        let valid = TenantId::from_prefix(&self.prefix).map(drop);
        valid.ok_or("the text is no prefix of a tenant")
    }
}

impl Borrow<str> for TenantId {
    fn borrow(&self) -> &str {
        &self.prefix
    }
}

impl Tenancy {
    /// The tenant with this name; none if the name is invalid, or the cluster has no tenants.
    pub fn named(self, name: &str) -> Option<TenantId> {
        TenantId::from_prefix(&format!("{name}{}", self.separator()?))
    }

    /// The tenant of a user id or a group id; none in a cluster without tenants.
    pub fn id_of(self, id: &str) -> Option<TenantId> {
        TenantId::from_prefix(self.tenant_of(id)?.prefix())
    }

    /// The tenancy with this separator; none unless it is `.`, `_` or `-`.
    pub fn with_separator(separator: char) -> Option<Tenancy> {
        let byte = u8::try_from(separator).ok()?;
        let separator = Some(byte);
        SEPARATORS.contains(&byte).then_some(Tenancy { separator })
    }

    /// The tenancy in two bits: 0 for none, or the separator's index plus 1. Each batch of commands
    /// in the log has them, so that all replicas apply it alike, whatever their configuration is.
    pub fn bits(self) -> u8 {
        let index = SEPARATORS
            .iter()
            .position(|one| Some(*one) == self.separator);
        index.map_or(0, |index| index as u8 + 1)
    }

    /// The reverse of [`Tenancy::bits`]. It ignores the higher bits.
    pub fn from_bits(bits: u8) -> Tenancy {
        let index = usize::from(bits & 0b11).checked_sub(1);
        let separator = index.map(|index| SEPARATORS[index]);
        Tenancy { separator }
    }

    /// The separator; none in a cluster without tenants.
    pub fn separator(self) -> Option<char> {
        self.separator.map(char::from)
    }

    /// The tenant of a user id or a group id; none if the id does not begin with one.
    pub fn tenant_of(self, id: &str) -> Option<Tenant<'_>> {
        let Some(separator) = self.separator() else {
            return Some(Tenant::default());
        };
        let (name, _) = id.split_once(separator)?;
        // A user id allows more characters, but a tenant must also be able to name its groups.
        let fits_group_id = |byte: u8| byte.is_ascii_alphanumeric() || SEPARATORS.contains(&byte);
        let is_valid =
            (1..=TENANT_BYTES_MAX).contains(&name.len()) && name.bytes().all(fits_group_id);
        is_valid.then(|| Tenant(&id[..=name.len()]))
    }

    /// Whether two users are of one tenant. Always true in a cluster without tenants.
    pub fn is_same_tenant(self, one: &UserId, other: &UserId) -> bool {
        let tenant = self.tenant_of(one.as_str());
        tenant.is_some_and(|tenant| tenant.has(other.as_str()))
    }

    /// The tenant under which the search for names, and the push tokens, list this user or group.
    /// An id without a tenant gets the empty prefix, whose lists no user searches.
    pub fn index_of(self, id: &str) -> Tenant<'_> {
        self.tenant_of(id).unwrap_or_default()
    }
}

impl fmt::Display for Tenancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.separator() {
            Some(separator) => write!(f, "cluster.tenant_separator = \"{separator}\""),
            None => f.write_str("no cluster.tenant_separator"),
        }
    }
}

impl<'a> Tenant<'a> {
    /// The text with which the ids of the tenant's users and groups begin.
    pub fn prefix(self) -> &'a str {
        self.0
    }

    /// Whether a user id or a group id is of this tenant. The prefix ends at the first separator,
    /// so no tenant's prefix begins with that of another.
    pub fn has(self, id: &str) -> bool {
        id.starts_with(self.0)
    }

    /// Whether the tenant's users may name a conversation: one of their own, or a broadcast.
    pub fn has_conversation(self, id: &ConversationId) -> bool {
        ids_in(id.as_str()).all(|part| self.has(part))
    }
}

/// The user ids and group ids of which a conversation id consists. A broadcast has none.
/// `direct:a,b` has `a` and `b`, and a thread has those of its parent. `@b` is a client's short
/// form for its direct conversation with `b`.
pub fn ids_in(conversation: &str) -> impl Iterator<Item = &str> {
    let conversation = parent_of(conversation);
    let ids = match (conversation.strip_prefix('@'), conversation.split_once(':')) {
        (Some(user), _) => Some(user),
        (None, Some(("broadcast", _))) => None,
        (None, Some((_, ids))) => Some(ids),
        (None, None) => Some(conversation),
    };
    ids.into_iter().flat_map(|ids| ids.split(','))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_ends_at_the_first_separator() {
        let tenancy = Tenancy::with_separator('.').expect("a separator");
        let prefix = |id| tenancy.tenant_of(id).map(Tenant::prefix);
        assert_eq!(prefix("acme.ann.lee"), Some("acme."));
        for id in ["ann", ".ann", "ann@acme.com", "posts:acme.ann"] {
            assert_eq!(prefix(id), None, "{id}");
        }
        assert_eq!(Tenancy::with_separator(':'), None);
    }

    #[test]
    fn conversation_is_of_a_tenant_only_with_all_its_ids() {
        for (id, expected) in [
            ("acme.team", true),
            ("acme2.team", false),
            ("direct:acme.ann,acme.f:1:bob", true),
            ("direct:acme.ann,evil.x:acme.eve", false),
            ("support:acme.help,evil.eve", false),
            ("support:evil.help,acme.ann", false),
            ("posts:evil.eve", false),
            ("broadcast:everyone", true),
        ] {
            let id = ConversationId::copied(id).expect("an id");
            assert_eq!(Tenant("acme.").has_conversation(&id), expected, "{id}");
        }
    }
}
