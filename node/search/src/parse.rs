//! Parses queries. People type and paste any text, so brackets, quotes, emoticons and minus signs
//! are operators only where they form a valid one. Elsewhere they are words or punctuation. Only
//! the length of a query is limited.

use std::ops::Range;
use std::vec::IntoIter;

use crate::query::{
    Condition, ContentKind, PREFIX_CHARACTERS_MIN, Phrase, QUERY_CHARACTERS_MAX, QUERY_DEPTH_MAX,
    QUERY_WORDS_MAX, Query, QueryLimitError,
};
use crate::word_segmenter::whole_words;
use crate::words::typed_words;

impl Query {
    /// Parses a user's text. `period` returns the period of a day, month or year in milliseconds
    /// since 1970, or `None` for any other text, as [`Calendar::period`](crate::Calendar::period)
    /// does. A text without words and filters matches no message.
    ///
    /// # Errors
    /// [`QueryLimitError`], with a text for the user.
    pub fn parse(
        text: &str,
        mut period: impl FnMut(&str) -> Option<Range<i64>>,
    ) -> Result<Self, QueryLimitError> {
        let actual = text.chars().count();
        if actual > QUERY_CHARACTERS_MAX {
            return Err(QueryLimitError::Characters { actual });
        }
        let mut lexer = Lexer {
            period: &mut period,
        };
        let tokens = paired(lexer.tokens(text));
        let condition = if tokens.is_empty() {
            Condition::Any(Vec::new())
        } else {
            Parser(tokens.into_iter()).any()
        };
        match count(&condition) {
            actual if actual > QUERY_WORDS_MAX => Err(QueryLimitError::Words { actual }),
            _ => Ok(Self(condition)),
        }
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
}

impl Lexer<'_> {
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

    fn phrase_or_filter(&mut self, text: &str) -> Option<(Condition, usize)> {
        match quoted(text) {
            Some((phrase, length)) => Some((words(phrase)?, length)),
            None => self.filter(text),
        }
    }

    /// Reads a filter such as `from:ann`. Returns `None` if its value is invalid.
    fn filter(&mut self, text: &str) -> Option<(Condition, usize)> {
        let (name, after) = text.split_once(':')?;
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
            "attr" => {
                let (name, value) = value.split_once('=')?;
                if name.is_empty() {
                    return None;
                }
                Condition::Attribute(name.to_owned(), value.to_owned())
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
    let is_next = first.start == 0 || run.starts_with(['#', '@']);
    let is_number = first
        .text
        .starts_with(|letter: char| letter.is_ascii_digit());
    if is_next && !is_number {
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

/// Whether the character is a quote. Phones insert typographic ones.
fn is_quote(letter: char) -> bool {
    "\"“”„".contains(letter)
}

/// Returns the text between quotes, and its length in bytes with them.
fn quoted(text: &str) -> Option<(&str, usize)> {
    let inner = text.strip_prefix(is_quote)?;
    let begin = text.len() - inner.len();
    let mut letters = inner.char_indices();
    let (length, end) = letters.find(|(_, letter)| is_quote(*letter))?;
    Some((&inner[..length], begin + length + end.len_utf8()))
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
    let whole = whole_words(text, &words);
    (!words.is_empty()).then_some(Condition::Words(Phrase { words, whole }))
}

/// Like [`words()`], but the last word is only a prefix if a `*` follows.
fn word(run: &str) -> Option<Condition> {
    let Some(text) = run.strip_suffix('*') else {
        return words(run);
    };
    let prefix = typed_words(text);
    let last = prefix.last()?;
    // After a dot or a character that is a word of its own, any word may follow.
    let is_whole = last.end < text.len() || !last.is_open;
    let letters = last.text.chars().filter(|letter| !"#@".contains(*letter));
    if is_whole || letters.count() < PREFIX_CHARACTERS_MIN {
        words(text)
    } else {
        Some(Condition::Prefix(prefix))
    }
}

/// Removes parentheses that have no counterpart, have nothing between them, or are nested deeper
/// than [`QUERY_DEPTH_MAX`].
fn paired(tokens: Vec<Token<'_>>) -> Vec<Token<'_>> {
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
    for at in opened.into_iter().rev() {
        paired.remove(at);
    }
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

fn one_or(mut several: Vec<Condition>, join: fn(Vec<Condition>) -> Condition) -> Condition {
    match several.len() {
        1 => several.remove(0),
        _ => join(several),
    }
}
