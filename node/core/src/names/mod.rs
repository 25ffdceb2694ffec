//! The search by name: the terms of a name, and the queries that match them.
//!
//! A *term* is a word without case and accents. In scripts without spaces, each character also
//! starts a term, so 小明 finds 王小明.
//!
//! Terms are in keys of the state, so all releases must compute the same ones. That is why this
//! module names its ranges of characters, and does not ask for their Unicode properties as the index
//! of messages does. A change of the terms needs a new cluster version.
//!
//! For example, "Zoë Miller" has the terms `zoe` and `miller`, so a search for "mil" finds her.
//!
//! Invariant: each entry of the index is in the slot of its user or group. So the command that
//! changes a name also changes the index.
//!
//! A *tenant* is one customer of an app, whose ids share a prefix. Only *large groups* have their
//! members in the index: a search in a small group reads all its members.
//!
//! # Files
//! - `apply.rs`: updates the index.
//! - `read.rs`: searches it.

pub(crate) mod apply;
pub(crate) mod read;

use std::collections::BTreeSet;

use icu_normalizer::DecomposingNormalizerBorrowed;

use crate::groups::settings::JoinRule;
use crate::ids::{ConversationId, UserId};
use crate::kinds;
use crate::records::{ConversationHead, ConversationInfo, UserRecord};
use crate::tenants::Tenant;
use crate::users::Account;
use crate::users::settings::UserSettings;

/// The maximum length of a term, in bytes. The rest is cut off.
pub const TERM_BYTES_MAX: usize = 48;
/// The maximum number of terms of a user's name. A rename rewrites them for each large group.
pub const USER_TERMS_MAX: usize = 8;
/// The maximum number of terms of a group's name.
pub const GROUP_TERMS_MAX: usize = 64;
/// The maximum number of terms of a user's name, id and attributes together.
pub const ACCOUNT_TERMS_MAX: usize = 256;
/// The maximum number of large groups in which the index has a user.
/// It bounds the writes of a rename. The member lists of further groups omit the user.
pub const INDEXED_GROUPS_MAX: u32 = 1_000;

/// A word of a name as the index has it. It contains no zero byte.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(pub(crate) String);

/// The terms of one user or group.
pub type Terms = BTreeSet<Term>;

impl Term {
    fn cut(text: &str) -> Term {
        Term(text[..text.floor_char_boundary(TERM_BYTES_MAX)].to_owned())
    }
}

/// A part of the index of users. A search reads only the parts that its caller may see, so other
/// users cost it nothing, and never appear in its page tokens. The order is that of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserList<'a> {
    /// All users with a record, by name, id and attributes.
    Accounts,
    /// The users of a tenant who have set `searchable`.
    Searchable(Tenant<'a>),
    /// The users of a tenant for whom the cluster's default of `searchable` applies.
    Undecided(Tenant<'a>),
    /// The members of a large group.
    Members(&'a ConversationId),
}

impl<'a> UserList<'a> {
    /// The list in which other users search for a user; none if the user forbids that.
    pub fn of(tenant: Tenant<'a>, settings: &UserSettings) -> Option<UserList<'a>> {
        match settings.searchable {
            Some(true) => Some(UserList::Searchable(tenant)),
            Some(false) => None,
            None => Some(UserList::Undecided(tenant)),
        }
    }

    /// The terms under which this list has a user.
    pub fn terms(self, user: &UserId, record: &UserRecord) -> Terms {
        match self {
            UserList::Accounts => account_terms(user, record),
            _ => user_terms(record),
        }
    }
}

/// The terms by which users find a user. A deleted user has none.
pub fn user_terms(record: &UserRecord) -> Terms {
    if matches!(record.account, Account::Deleted { .. }) {
        return Terms::new();
    }
    terms([record.name.as_str()], USER_TERMS_MAX)
}

/// The terms by which the application backend finds a user. A user without a record has none.
fn account_terms(user: &UserId, record: &UserRecord) -> Terms {
    if *record == UserRecord::default() {
        return Terms::new();
    }
    let values = record.attributes.values().map(|value| value.as_str());
    let texts = [record.name.as_str(), user.as_str()].into_iter();
    terms(texts.chain(values), ACCOUNT_TERMS_MAX)
}

/// The terms by which users find a group; none unless every user can join it. The empty term lists
/// all such groups.
pub fn public_group_terms(info: &ConversationInfo, head: &ConversationHead) -> Terms {
    let is_searchable = kinds::is_searchable(info.kind);
    // A deleted group has 0 members.
    if !is_searchable || head.rules.join_rule != JoinRule::Public || head.member_count == 0 {
        return Terms::new();
    }
    group_terms(info)
}

/// The terms of a group while it is public.
pub(crate) fn group_terms(info: &ConversationInfo) -> Terms {
    let mut terms = terms([info.name.as_str()], GROUP_TERMS_MAX);
    terms.insert(Term::default());
    terms
}

/// The first `limit` terms of some texts. The starts of a text's words go before those inside them.
pub fn terms<'a>(texts: impl IntoIterator<Item = &'a str>, limit: usize) -> Terms {
    let mut terms = Terms::new();
    for text in texts {
        // `joined` has the words with spaces between them. A term runs from one of the offsets in
        // `starts` or `inner` to the next space.
        let words = words(text);
        let (mut joined, mut starts, mut inner) = (String::new(), Vec::new(), Vec::new());
        let mut previous = None::<char>;
        for word in &words {
            // 山田 太郎 is also typed without the space.
            let continues = previous.is_some_and(is_unspaced) && word.starts_with(is_unspaced);
            if !continues {
                joined.push(' ');
            }
            starts.push(joined.len());
            previous = None;
            for letter in word.chars() {
                // Within a word, a term starts at and after each letter of a script without spaces.
                let follows = |previous| is_unspaced(previous) || is_unspaced(letter);
                if previous.is_some_and(follows) && !is_attached(letter) {
                    inner.push(joined.len());
                }
                joined.push(letter);
                previous = Some(letter);
            }
        }
        for start in starts.into_iter().chain(inner) {
            if terms.len() >= limit {
                return terms;
            }
            let mut term = Term::cut(&joined[start..]);
            term.0.truncate(term.0.find(' ').unwrap_or(term.0.len()));
            terms.insert(term);
        }
    }
    terms
}

/// How well a name fits a query that matches it. The best rank is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameRank {
    /// The query is the name.
    WholeName,
    /// Each word of the query is a word of the name.
    WholeWords,
    /// The name starts with the query's first word.
    Start,
    /// Any other match.
    Other,
}

/// A query by name: each of its words must start a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameQuery {
    words: Vec<Term>,
    only_whole_names: bool,
}

impl NameQuery {
    /// Parses the text that a user typed. A query without words matches all names.
    pub fn new(typed: &str) -> NameQuery {
        NameQuery {
            words: words(typed).iter().map(|word| Term::cut(word)).collect(),
            only_whole_names: false,
        }
    }

    /// Sets whether a search in the index finds only the names with [`NameRank::WholeName`].
    #[must_use]
    pub fn only_whole_names(mut self, only_whole_names: bool) -> NameQuery {
        self.only_whole_names = only_whole_names;
        self
    }

    /// Whether the query has no words.
    pub fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    /// Whether a word has two characters, or one of a script without spaces.
    /// A shorter query matches a large part of all names, so searches for profiles do not run it.
    pub fn is_specific(&self) -> bool {
        let is_specific =
            |Term(word): &Term| word.chars().count() >= 2 || word.starts_with(is_unspaced);
        self.words.iter().any(is_specific)
    }

    /// Whether each word starts one of these terms.
    pub fn matches(&self, terms: &Terms) -> bool {
        self.words
            .iter()
            .all(|word| first_with(terms, word).is_some())
    }

    /// Whether each word starts a term of these texts.
    pub fn is_in<'a>(&self, texts: impl IntoIterator<Item = &'a str>) -> bool {
        self.is_empty() || self.matches(&terms(texts, usize::MAX))
    }

    /// The rank of a name that the query matches.
    pub fn rank(&self, name: &str) -> NameRank {
        let Some(first) = self.words.first() else {
            return NameRank::Other;
        };
        let (of_name, terms) = (NameQuery::new(name).words, terms([name], usize::MAX));
        // A search for whole names looks up a whole term, so only a query of terms gets that rank.
        let are_terms = self.words.iter().all(|word| terms.contains(word));
        if are_terms && of_name == self.words {
            NameRank::WholeName
        } else if are_terms {
            NameRank::WholeWords
        } else if of_name
            .first()
            .is_some_and(|word| word.0.starts_with(&first.0))
        {
            NameRank::Start
        } else {
            NameRank::Other
        }
    }

    /// The word that a search looks up in the index: the longest, which usually has the fewest
    /// entries.
    fn longest(&self) -> Option<&Term> {
        self.words.iter().max_by_key(|word| word.0.len())
    }

    /// The start of the keys that a search reads. Without words these are the keys of the empty term.
    pub(crate) fn key_prefix(&self) -> Vec<u8> {
        let mut prefix = self.longest().cloned().unwrap_or_default().0.into_bytes();
        if self.only_whole_names || self.is_empty() {
            // In a key, a zero ends the term. So this prefix matches only the whole term.
            prefix.push(0);
        }
        prefix
    }

    /// Whether the query matches, and `term` is the first of `terms` that its search reads. So `jo`
    /// finds John Jones once.
    pub(crate) fn is_found_at(&self, name: &str, terms: &Terms, term: &Term) -> bool {
        let first = match self.longest() {
            Some(word) => first_with(terms, word),
            None => terms.first(),
        };
        first == Some(term)
            && self.matches(terms)
            && (!self.only_whole_names || self.rank(name) == NameRank::WholeName)
    }
}

/// The least of `terms` that starts with `prefix`.
fn first_with<'a>(terms: &'a Terms, prefix: &Term) -> Option<&'a Term> {
    let first = terms.range::<Term, _>(prefix..).next();
    first.filter(|term| term.0.starts_with(&prefix.0))
}

/// The words of a text, without case and accents.
fn words(text: &str) -> Vec<String> {
    let mut plain = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_ascii() || !is_normalized(character) {
            push_plain(&mut plain, character.to_ascii_lowercase());
            continue;
        }
        for letter in normalized(character) {
            push_plain(&mut plain, letter);
        }
    }
    let words = plain.split(' ').filter(|word| !word.is_empty());
    words.map(str::to_owned).collect()
}

/// The decomposition of a character, in lower case. Only this asks the tables of Unicode.
fn normalized(character: char) -> Vec<char> {
    let normalizer = const { DecomposingNormalizerBorrowed::new_nfkd() };
    let letters = normalizer.normalize_iter(std::iter::once(character));
    letters.flat_map(char::to_lowercase).collect()
}

/// Whether the character is [`normalized`]. Unicode never changes the decomposition of a character
/// that it has assigned, and a test has the checksum of all results.
fn is_normalized(character: char) -> bool {
    // These are unassigned within the ranges below. A later version of Unicode may assign them,
    // which would change the terms.
    let is_gap = matches!(
        character,
        '\u{38B}'
            | '\u{38D}'
            | '\u{3A2}'
            | '\u{1F16}'
            | '\u{1F17}'
            | '\u{1F1E}'
            | '\u{1F1F}'
            | '\u{1F46}'
            | '\u{1F47}'
            | '\u{1F4E}'
            | '\u{1F4F}'
            | '\u{1F58}'
            | '\u{1F5A}'
            | '\u{1F5C}'
            | '\u{1F5E}'
            | '\u{1F7E}'
            | '\u{1F7F}'
            | '\u{1FB5}'
            | '\u{1FC5}'
            | '\u{1FD4}'
            | '\u{1FD5}'
            | '\u{1FDC}'
            | '\u{1FF0}'
            | '\u{1FF1}'
            | '\u{1FF5}'
            | '\u{1FFF}'
            | '\u{3097}'
            | '\u{3098}'
    );
    if is_gap {
        return false;
    }
    matches!(character,
        // Latin, Greek, Cyrillic, Armenian, and Arabic letters with a hamza.
        '\u{A0}'..='\u{24F}' | '\u{386}'..='\u{52F}' | '\u{531}'..='\u{556}'
        | '\u{622}'..='\u{626}' | '\u{1E00}'..='\u{1FFF}'
        // Kana, single Korean letters, Korean syllables, and forms of full and half width.
        | '\u{3041}'..='\u{30FF}' | '\u{3131}'..='\u{318E}' | '\u{AC00}'..='\u{D7A3}'
        | '\u{FF01}'..='\u{FF9F}')
}

/// Appends what users type for a letter: nothing for an accent, and a space for punctuation.
fn push_plain(text: &mut String, letter: char) {
    let plain = match letter {
        'ß' => "ss",
        'æ' => "ae",
        'œ' => "oe",
        'ø' => "o",
        'đ' | 'ð' => "d",
        'þ' => "th",
        'ł' => "l",
        'ħ' => "h",
        'ı' => "i",
        'ς' => "σ",
        'ى' | 'ی' => "ي",
        'ک' => "ك",
        'ة' => "ه",
        // Accents, vowel points, and invisible characters.
        '\u{AD}' | '\u{300}'..='\u{36F}' | '\u{591}'..='\u{5BD}' | '\u{5BF}'..='\u{5C7}' => "",
        '\u{640}' | '\u{64B}'..='\u{65F}' | '\u{200B}'..='\u{200F}' => "",
        '\u{FE00}'..='\u{FE0F}' | '\u{FEFF}' | '\u{1F3FB}'..='\u{1F3FF}' => "",
        '\0'..='\u{BF}' if !letter.is_ascii_alphanumeric() => " ",
        '×' | '÷' | '\u{5BE}' | '\u{60C}' | '\u{2BC}' | '\u{30FB}' => " ",
        '\u{2000}'..='\u{200A}' | '\u{2010}'..='\u{206F}' => " ",
        '\u{3000}'..='\u{3004}' | '\u{3008}'..='\u{303F}' => " ",
        _ => return text.push(letter),
    };
    text.push_str(plain);
}

/// Whether the letter belongs to a script without spaces between words, to Korean, or to the symbols.
fn is_unspaced(letter: char) -> bool {
    matches!(letter,
        // Thai and Lao; Burmese; Korean; Khmer.
        '\u{E00}'..='\u{EFF}' | '\u{1000}'..='\u{109F}' | '\u{1100}'..='\u{11FF}'
        | '\u{1780}'..='\u{17FF}'
        // Chinese and Japanese.
        | '\u{3005}'..='\u{3007}' | '\u{3040}'..='\u{9FFF}' | '\u{F900}'..='\u{FAFF}'
        | '\u{20000}'..='\u{3FFFF}'
        // Symbols and emoji.
        | '\u{2100}'..='\u{2BFF}' | '\u{1F000}'..='\u{1FAFF}')
}

/// Whether the letter is part of the previous one: the rest of a Korean syllable, or a mark of kana
/// or Thai.
fn is_attached(letter: char) -> bool {
    matches!(letter,
        '\u{1160}'..='\u{11FF}' | '\u{3099}' | '\u{309A}' | '\u{E31}' | '\u{E34}'..='\u{E3A}'
        | '\u{E47}'..='\u{E4E}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn word_prefixes_match_in_any_order() {
        let name = ["Zoë Kravitz-Müller", "zoe7"];
        for typed in [
            "",
            "@",
            "zoe",
            "@zo",
            "mul kra",
            "ZOE7",
            "müll",
            "mu\u{308}l",
        ] {
            assert!(NameQuery::new(typed).is_in(name), "{typed}");
        }
        for typed in ["ravitz", "zoe x", "zoe77", "zoekra"] {
            assert!(!NameQuery::new(typed).is_in(name), "{typed}");
        }
    }

    #[test]
    fn names_match_in_other_scripts() {
        for (name, typed) in [
            ("王小明", "小明"),
            ("王小明", "王"),
            ("山田 太郎", "山田太"),
            ("山田太郎", "山田 太郎"),
            ("김민수", "민수"),
            // The last syllable is not complete yet.
            ("김민수", "김미"),
            ("ガンダム", "ｶﾞﾝ"),
            ("Ёлка", "ел"),
            ("Łukasz Strauß", "strauss luk"),
            ("İpek", "ip"),
            ("🔥Jo", "jo"),
            ("Nguyễn Đức Khánh", "khán duc nguyen"),
            ("Nguye\u{302}\u{303}n", "nguyễn"),
            ("AA-71", "aa-71"),
            ("j.doe", "j.do"),
            ("Be Awesome", "be"),
        ] {
            assert!(NameQuery::new(typed).is_in([name]), "{typed} in {name}");
        }
        assert!(!NameQuery::new("明王").is_in(["王小明"]));
    }

    /// If this fails, the stored index no longer fits its names.
    #[test]
    fn terms_stay_the_same() {
        let terms = terms(["José\0O'Neil 王小明 ＡＢ"], usize::MAX);
        let terms: Vec<&str> = terms.iter().map(|term| term.0.as_str()).collect();
        assert_eq!(terms, ["ab", "jose", "neil", "o", "小明", "明", "王小明"]);
    }

    /// If this fails, Rust or ICU has other tables now. Replicas of two releases would write
    /// different keys, and an erasure would miss the old ones. Make `normalized` keep its results.
    #[test]
    fn tables_of_unicode_give_the_same_letters() {
        let characters = ('\0'..=char::MAX).filter(|character| is_normalized(*character));
        let checksum = characters.flat_map(normalized).fold(0_u64, |sum, letter| {
            sum.wrapping_mul(31).wrapping_add(u64::from(letter))
        });
        assert_eq!(checksum, 0xC321_BEE5_C03E_6E25);
    }

    #[test]
    fn whole_names_have_the_best_rank() {
        use NameRank::{Other, Start, WholeName, WholeWords};
        let query = NameQuery::new("@jo");
        let ranks = ["Jö", "Mary Jo", "John", "Al Jones"].map(|name| query.rank(name));
        assert_eq!(ranks, [WholeName, WholeWords, Start, Other]);
        assert!(ranks.is_sorted());
    }

    #[test]
    fn limit_keeps_the_starts_of_words() {
        let terms = terms(["一二三四五六七八九十 Jo"], 2);
        assert!(NameQuery::new("一二 jo").matches(&terms), "{terms:?}");
        let long = "é".repeat(100);
        assert!(NameQuery::new(&long).is_in([long.as_str()]));
    }
}
