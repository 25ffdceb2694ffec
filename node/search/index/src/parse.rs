//! Parses queries. People type and paste any text, so brackets, quotes, emoticons and minus signs
//! are operators only where they form a valid one. Elsewhere they are words or punctuation. Only
//! the length of a query and an invalid condition after `attr:` are errors.
//!
//! The result is one tree of [`Condition`]s. The [`Lexer`] makes tokens, [`paired`] drops useless
//! parentheses, and the [`Parser`] joins the rest. `AND` is implied, and binds tighter than `OR`:
//! `a b OR -c` is `Any[All[a, b], Not(c)]`. A *declared attribute* is a named value of messages
//! whose type the configuration gives.

use std::ops::Range;
use std::vec::IntoIter;

use crate::attributes::{Attribute, AttributeType, Attributes};
use crate::filter::{Comparison, Filter, declared};
use crate::parse_attribute::attribute_condition;
use crate::query::{
    Condition, ContentKind, FILTER_DEPTH_MAX, FILTER_PARTS_MAX, PREFIX_CHARACTERS_MIN, Phrase,
    QUERY_CHARACTERS_MAX, QUERY_DEPTH_MAX, QUERY_WORDS_MAX, Query, QueryError, QueryLimitError,
    is_quote, quoted,
};
use crate::stems::Forms;
use crate::word_segmenter::whole_words;
use crate::words::typed_words;

/// What a caller searches for.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueryInput<'a> {
    /// The text that a user has typed. With a filter or an attribute to sort by, it may be empty.
    pub text: &'a str,
    /// A further condition.
    pub filter: Option<&'a Filter>,
    /// The number or time by which [`Order::Ascending`](crate::Order::Ascending) and its reverse
    /// sort. Only messages that have it match.
    pub order_attribute: Option<&'a str>,
}

impl Query {
    /// Parses a user's text, without declared attributes: see [`Query::new`].
    ///
    /// # Errors
    /// [`QueryError`], with a text for the user.
    pub fn parse(
        text: &str,
        period: impl FnMut(&str) -> Option<Range<i64>>,
    ) -> Result<Self, QueryError> {
        let input = QueryInput {
            text,
            ..QueryInput::default()
        };
        Self::new(input, &Attributes::default(), period)
    }

    /// Parses and checks a search. `period` returns the period of a day, month or year in
    /// milliseconds since 1970, or `None` for any other text, as
    /// [`Calendar::period`](crate::Calendar::period) does. A text without words and filters matches
    /// no message.
    ///
    /// # Errors
    /// [`QueryError`], with a text for the user.
    pub fn new(
        input: QueryInput<'_>,
        attributes: &Attributes,
        mut period: impl FnMut(&str) -> Option<Range<i64>>,
    ) -> Result<Self, QueryError> {
        check_size(input)?;
        let mut lexer = Lexer {
            period: &mut period,
            attributes,
            words: 0,
            error: None,
        };
        let mut all = Vec::new();
        if let Some(filter) = input.filter {
            all.push(lexer.condition_of(filter)?);
        }
        let sorted_by = input.order_attribute.map(|name| sortable(attributes, name));
        let sorted_by = sorted_by.transpose()?;
        // A message without the attribute has no place in the order. `keys` is the range of all
        // values.
        all.extend(sorted_by.map(|by| Condition::Values(by.clone(), by.keys())));
        // An empty text matches nothing, so it is left out beside a filter or an order.
        if all.is_empty() || !input.text.trim().is_empty() {
            all.push(lexer.query(input.text)?);
        }
        match lexer.words {
            actual if actual > QUERY_WORDS_MAX => Err(QueryLimitError::Words { actual }.into()),
            _ => Ok(Self(one_or(all, Condition::All), sorted_by.cloned())),
        }
    }
}

/// Checks the limits that need no parsing.
fn check_size(input: QueryInput<'_>) -> Result<(), QueryLimitError> {
    let (parts, depth) = input.filter.map(Filter::size).unwrap_or_default();
    let actual = input.text.chars().count() + input.filter.map_or(0, Filter::characters);
    if parts > FILTER_PARTS_MAX {
        Err(QueryLimitError::FilterParts { actual: parts })
    } else if depth > FILTER_DEPTH_MAX {
        Err(QueryLimitError::FilterDepth { actual: depth })
    } else if actual > QUERY_CHARACTERS_MAX {
        Err(QueryLimitError::Characters { actual })
    } else {
        Ok(())
    }
}

/// Returns the declared number or time with this name.
fn sortable<'a>(attributes: &'a Attributes, name: &str) -> Result<&'a Attribute, QueryError> {
    let attribute = declared(attributes, name)?;
    match attribute.kind {
        AttributeType::Number | AttributeType::Time => Ok(attribute),
        kind => Err(QueryError::Invalid(format!(
            "cannot sort by the attribute {name}, which is a {}; sort by a number or a time",
            kind.name()
        ))),
    }
}

/// A part of a query.
enum Token<'a> {
    /// A word, phrase or filter.
    Condition(Condition),
    /// `OR`, `AND` or `NOT`, and the condition that it is where it joins nothing: a word.
    Keyword(&'a str, Condition),
    /// An opening parenthesis, and whether a minus is before it.
    Open { is_excluded: bool },
    /// A closing parenthesis.
    Close,
}

/// Splits a query into tokens.
struct Lexer<'p> {
    period: &'p mut dyn FnMut(&str) -> Option<Range<i64>>,
    attributes: &'p Attributes,
    /// The number of words and typed filters so far, for [`QUERY_WORDS_MAX`].
    words: usize,
    /// The first invalid condition on an attribute. The lexer reads on, and `query` returns it.
    error: Option<QueryError>,
}

impl Lexer<'_> {
    /// Parses one text.
    fn query(&mut self, text: &str) -> Result<Condition, QueryError> {
        let tokens = paired(self.tokens(text));
        let condition = if tokens.is_empty() {
            // No message meets one of no conditions.
            Condition::Any(Vec::new())
        } else {
            Parser(tokens.into_iter()).any()
        };
        self.words += count(&condition);
        self.error.take().map_or(Ok(condition), Err)
    }

    /// Converts a structured filter.
    fn condition_of(&mut self, filter: &Filter) -> Result<Condition, QueryError> {
        Ok(match filter {
            Filter::AllOf(all) => Condition::All(self.conditions_of(all)?),
            Filter::AnyOf(any) => Condition::Any(self.conditions_of(any)?),
            Filter::NoneOf(any) => {
                Condition::Not(Box::new(Condition::Any(self.conditions_of(any)?)))
            }
            Filter::Attribute(name, comparison) => {
                let attribute = declared(self.attributes, name)?;
                // Periods such as `today` exist only in typed text. A program sends exact times.
                let condition = comparison.condition(attribute, &mut |_| None)?;
                // Only this comparison grows with its text. Each other one is a single condition,
                // and `FILTER_PARTS_MAX` limits their number.
                if matches!(comparison, Comparison::Words(_)) {
                    self.words += count(&condition);
                }
                condition
            }
            Filter::Query(text) => self.query(text)?,
            Filter::Sender(sender) => Condition::From(sender.clone()),
            Filter::Sent(period) => Condition::Sent(period.clone()),
        })
    }

    fn conditions_of(&mut self, filters: &[Filter]) -> Result<Vec<Condition>, QueryError> {
        filters.iter().map(|one| self.condition_of(one)).collect()
    }

    fn tokens<'a>(&mut self, text: &'a str) -> Vec<Token<'a>> {
        let (mut tokens, mut rest) = (Vec::new(), text);
        // Operators begin after a space or another operator. So `:-(`, `5"` and `f(x)` have none.
        let mut is_start = true;
        while let Some(first) = rest.chars().next() {
            let operator = if is_start { self.operator(rest) } else { None };
            let (token, length) = match operator {
                Some((token, length)) => (Some(token), length),
                None => plain(rest, first, is_start),
            };
            is_start = match token {
                Some(Token::Open { .. } | Token::Keyword(..)) => true,
                Some(_) => false,
                None => first.is_whitespace(),
            };
            tokens.extend(token);
            rest = &rest[length..];
        }
        tokens
    }

    /// Reads an operator at the start of the text. Returns it with its length in bytes.
    fn operator<'a>(&mut self, text: &'a str) -> Option<(Token<'a>, usize)> {
        if text.starts_with('(') {
            return Some((Token::Open { is_excluded: false }, 1));
        }
        if let Some((condition, length)) = self.phrase_or_filter(text) {
            return Some((Token::Condition(condition), length));
        }
        let excluded = text.strip_prefix('-')?;
        if excluded.starts_with('(') {
            return Some((Token::Open { is_excluded: true }, 2));
        }
        let condition = self.phrase_or_filter(excluded);
        let (condition, length) = condition.or_else(|| excluded_word(excluded))?;
        let condition = Condition::Not(Box::new(condition));
        Some((Token::Condition(condition), 1 + length))
    }

    /// Reads words in quotes or a filter, with the length in bytes.
    fn phrase_or_filter(&mut self, text: &str) -> Option<(Condition, usize)> {
        match quoted(text) {
            Some((phrase, length)) => Some((words(phrase)?, length)),
            None => self.filter(text),
        }
    }

    /// Reads a filter such as `from:ann`, with its length in bytes. Returns `None` if its name or
    /// value is invalid, so that the text is searched as words.
    fn filter(&mut self, text: &str) -> Option<(Condition, usize)> {
        let (name, after) = text.split_once(':')?;
        if name.eq_ignore_ascii_case("attr") {
            // With a space or nothing after the colon, this is prose, like `on: sale`.
            after.chars().next().filter(|next| !next.is_whitespace())?;
            return match attribute_condition(after, self.attributes, &mut *self.period) {
                Ok((condition, length)) => Some((condition, name.len() + 1 + length)),
                Err(error) => {
                    self.error.get_or_insert(error);
                    None
                }
            };
        }
        let (value, length) = if after.starts_with(is_quote) {
            quoted(after)?
        } else {
            let is_end = |letter: char| letter.is_whitespace() || letter == ')';
            let value = &after[..after.find(is_end).unwrap_or(after.len())];
            (value, value.len())
        };
        let condition = match name.to_ascii_lowercase().as_str() {
            "from" => Condition::From(id(value, '@')?),
            "in" => Condition::In(id(value, '#')?),
            "has" => {
                let mut all = ContentKind::ALL.iter();
                let (has, _) = all.find(|(_, name)| value.eq_ignore_ascii_case(name))?;
                Condition::Has(*has)
            }
            "before" => Condition::Sent(i64::MIN..(self.period)(value)?.start),
            "after" => Condition::Sent((self.period)(value)?.end..i64::MAX),
            "on" => Condition::Sent((self.period)(value)?),
            _ => return None,
        };
        Some((condition, name.len() + 1 + length))
    }
}

/// Reads text that is no operator, with its length in bytes: a run of letters and punctuation, or
/// one character that ends such a run. `first` is the first character.
fn plain(text: &str, first: char, is_start: bool) -> (Option<Token<'_>>, usize) {
    let run = run(text);
    if run.is_empty() {
        return ((first == ')').then_some(Token::Close), first.len_utf8());
    }
    let token = word(run).map(|condition| match run {
        "OR" | "AND" | "NOT" if is_start => Token::Keyword(run, condition),
        _ => Token::Condition(condition),
    });
    (token, run.len())
}

/// Reads the word after a minus. There is none in `--verbose` and `->`, and the minus of `-5`
/// belongs to the number.
fn excluded_word(text: &str) -> Option<(Condition, usize)> {
    let run = run(text);
    let words = typed_words(run);
    let first = words.first()?;
    // The position of a word does not include its `#` or `@`.
    let follows_minus = first.start == 0 || run.starts_with(['#', '@']);
    let is_number = first
        .text
        .starts_with(|letter: char| letter.is_ascii_digit());
    if follows_minus && !is_number {
        Some((word(run)?, run.len()))
    } else {
        None
    }
}

/// Returns the text up to the next space, parenthesis or quote.
fn run(text: &str) -> &str {
    let is_end = |letter: char| letter.is_whitespace() || "()".contains(letter) || is_quote(letter);
    &text[..text.find(is_end).unwrap_or(text.len())]
}

/// Returns an id without the mark that users may type before it. Returns `None` for a text that is
/// no id.
fn id(value: &str, mark: char) -> Option<String> {
    let id = value.strip_prefix(mark).unwrap_or(value);
    let is_id = !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_graphic());
    is_id.then(|| id.to_owned())
}

/// Returns the condition that a message has these words in this order, or `None` if the text has no
/// words.
fn words(text: &str) -> Option<Condition> {
    let words = typed_words(text);
    // The dictionary's words in scripts without spaces. They only raise the relevance.
    let whole = whole_words(text, &words);
    // Without forms, only this exact word matches. `word_forms` adds them.
    let forms = None;
    (!words.is_empty()).then_some(Condition::Words(Phrase {
        words,
        whole,
        forms,
    }))
}

/// Like [`words()`], but a single word also matches its other forms.
fn word_forms(text: &str) -> Option<Condition> {
    let mut condition = words(text)?;
    if let Condition::Words(phrase) = &mut condition
        && let [word] = phrase.words.as_slice()
    {
        phrase.forms = Forms::of(text, word);
    }
    Some(condition)
}

/// Returns the condition for a run outside of quotes. Like [`word_forms`], but the last word is
/// only a prefix if a `*` follows.
fn word(run: &str) -> Option<Condition> {
    let Some(text) = run.strip_suffix('*') else {
        return word_forms(run);
    };
    let mut prefix = typed_words(text);
    // `#new_yo` gives the words `#new_yo` and `yo`: the first word of a hashtag has all of it. If
    // the text ends with a hashtag, that word is the prefix, so its further words are dropped.
    let mut all = prefix.iter();
    let tag = all.position(|word| word.text.starts_with('#') && word.end == text.len());
    prefix.truncate(tag.map_or(prefix.len(), |at| at + 1));
    let last = prefix.last()?;
    // The `*` is ignored if the last word cannot continue: punctuation follows it, as in `end.*`,
    // or it is not *open*. A Chinese character, for example, is a word of its own, except in a
    // hashtag.
    let is_complete = last.end < text.len() || !(last.is_open || tag.is_some());
    let letters = last.text.chars().filter(|letter| !"#@".contains(*letter));
    if is_complete || letters.count() < PREFIX_CHARACTERS_MIN {
        words(text)
    } else {
        Some(Condition::Prefix(prefix))
    }
}

/// Removes parentheses that have no counterpart, have nothing between them, or are nested deeper
/// than [`QUERY_DEPTH_MAX`].
fn paired(tokens: Vec<Token<'_>>) -> Vec<Token<'_>> {
    // `opened` has the positions in `paired` of the parentheses that are still open.
    let (mut paired, mut opened) = (Vec::with_capacity(tokens.len()), Vec::new());
    for token in tokens {
        match token {
            Token::Open { .. } => {
                opened.push(paired.len());
                paired.push(token);
            }
            Token::Close => match opened.pop() {
                None => {}
                Some(at) if at + 1 == paired.len() => _ = paired.pop(),
                Some(_) => paired.push(token),
            },
            _ => paired.push(token),
        }
    }

    // These were never closed. Removing the last one first keeps the other positions valid.
    for at in opened.into_iter().rev() {
        paired.remove(at);
    }
    // The limit bounds the parser's recursion. Both arms change the depth before they test it, so
    // `<=` and `<` keep or drop both halves of a pair.
    let mut depth = 0;
    paired.retain(|token| match token {
        Token::Open { .. } => {
            depth += 1;
            depth <= QUERY_DEPTH_MAX
        }
        Token::Close => {
            depth -= 1;
            depth < QUERY_DEPTH_MAX
        }
        _ => true,
    });
    paired
}

/// Joins the tokens of a query, whose parentheses are paired.
struct Parser<'a>(IntoIter<Token<'a>>);

impl Parser<'_> {
    /// Reads conditions that `OR` joins, up to the end of the group.
    fn any(&mut self) -> Condition {
        let mut any = vec![self.all()];
        while let [Token::Keyword("OR", _), ..] = self.0.as_slice() {
            self.0.next();
            any.push(self.all());
        }
        one_or(any, Condition::Any)
    }

    /// Reads conditions up to an `OR` between two conditions, or to the end of the group.
    fn all(&mut self) -> Condition {
        let mut all = Vec::new();
        loop {
            let is_between = !all.is_empty();
            match self.0.as_slice() {
                [] | [Token::Close, ..] => break,
                [Token::Keyword("OR", _), rest @ ..] if is_between && is_condition(rest) => break,
                [Token::Keyword("AND", _), rest @ ..] if is_between && is_condition(rest) => {
                    self.0.next();
                }
                _ => all.extend(self.part()),
            }
        }
        one_or(all, Condition::All)
    }

    /// Reads one word, phrase, filter or group.
    fn part(&mut self) -> Option<Condition> {
        match self.0.next()? {
            Token::Keyword("NOT", _) if is_condition(self.0.as_slice()) => {
                Some(Condition::Not(Box::new(self.part()?)))
            }
            Token::Condition(condition) | Token::Keyword(_, condition) => Some(condition),
            Token::Open { is_excluded } => {
                let group = self.any();
                // The closing parenthesis.
                self.0.next();
                Some(if is_excluded {
                    Condition::Not(Box::new(group))
                } else {
                    group
                })
            }
            Token::Close => None,
        }
    }
}

/// Whether the tokens begin with a condition that a keyword can join.
/// It skips only one `NOT`, so a chain of them cannot deepen the recursion of `part`.
fn is_condition(tokens: &[Token<'_>]) -> bool {
    let tokens = match tokens {
        [Token::Keyword("NOT", _), rest @ ..] => rest,
        tokens => tokens,
    };
    matches!(tokens, [Token::Condition(_) | Token::Open { .. }, ..])
}

/// Returns the number of words and filters.
fn count(condition: &Condition) -> usize {
    match condition {
        Condition::All(several) | Condition::Any(several) => several.iter().map(count).sum(),
        Condition::Not(one) => count(one),
        Condition::Words(phrase) => phrase.words.len(),
        Condition::Prefix(words) => words.len(),
        _ => 1,
    }
}

/// Returns the only condition as it is, or else joins them.
fn one_or(mut several: Vec<Condition>, join: fn(Vec<Condition>) -> Condition) -> Condition {
    match several.len() {
        1 => several.remove(0),
        _ => join(several),
    }
}
