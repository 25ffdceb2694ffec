//! Parses searches. The gateway resolves the days in a query, such as `on:yesterday`, in the
//! caller's time zone, and adds its own declarations of attributes. So all shards search for the
//! same, also while nodes have different configurations.
//!
//! A query is parsed twice. The gateway calls [`search_query`], which rejects invalid ones and
//! records each period that the parser asks for. Each shard calls [`parse_query`], which looks the
//! periods up. A *declaration* gives the type of an attribute, a named value of messages.

use carillon_api::error::{Failure, Reason};
use carillon_proto::v1;
use carillon_proto::v1::SearchOrder;
use carillon_routing::query::{QueryPeriod, SearchTerms};
use carillon_search_index::{
    AttributeType, Attributes, Calendar, FILTER_DEPTH_MAX, FILTER_PARTS_MAX, QUERY_CHARACTERS_MAX,
    QUERY_WORDS_MAX, Query, QueryError, QueryInput, QueryLimitError,
};

use crate::attributes::filter_of;

/// Time zone of callers who name none.
const TIME_ZONE_DEFAULT: &str = "UTC";
/// Maximum number of characters of an unknown time zone in the error about it.
const TIME_ZONE_CHARACTERS_SHOWN: usize = 64;

/// Checks what a request searches for, and returns it in the form for the shards.
///
/// # Errors
/// If the time zone is unknown, or the query, the filter or the order is invalid or too large.
pub fn search_query(
    request: &v1::SearchRequest,
    attributes: &Attributes,
    now_ms: i64,
) -> Result<SearchTerms, Failure> {
    let name = match request.time_zone.as_str() {
        "" => TIME_ZONE_DEFAULT,
        name => name,
    };
    let calendar = Calendar::new(name, now_ms).ok_or_else(|| unknown_time_zone(name))?;
    let is_by_attribute = matches!(
        request.order(),
        SearchOrder::AttributeAscending | SearchOrder::AttributeDescending
    );
    // True if only one of the two is set.
    if is_by_attribute == request.order_attribute.is_empty() {
        let why = "order_attribute and an order by attribute need each other; set both or neither";
        return Err(Failure::new(Reason::InvalidFilter, why));
    }
    // `posts` searches all posts that the caller may read, instead of the caller's conversations.
    if request.posts && !request.conversation_id.is_empty() {
        let why = "the search has both posts and conversation_id; to search the posts of one user, \
                   set only conversation_id";
        return Err(Failure::new(Reason::InvalidFilter, why));
    }
    let declared = attributes
        .iter()
        .map(|attribute| (attribute.name.clone(), attribute.kind.name().to_owned()));
    let mut periods = Vec::new();
    parse(request, attributes, |typed| {
        let period = calendar.period(typed)?;
        periods.push(QueryPeriod {
            text: typed.to_owned(),
            start_ms: period.start,
            end_ms: period.end,
        });
        Some(period)
    })?;
    Ok(SearchTerms {
        request: request.clone(),
        periods,
        attributes: declared.collect(),
    })
}

/// Parses a query that [`search_query`] has returned.
///
/// # Errors
/// If the query is invalid.
pub fn parse_query(query: &SearchTerms) -> Result<Query, Failure> {
    // An attribute of a type that this release lacks counts as not declared.
    let declared = query
        .attributes
        .iter()
        .filter_map(|(name, kind)| Some((name.clone(), AttributeType::named(kind)?)));
    parse(&query.request, &declared.collect::<Attributes>(), |typed| {
        let period = query.periods.iter().find(|period| period.text == typed)?;
        Some(period.start_ms..period.end_ms)
    })
}

/// Parses a request. `period` turns a typed day into a range of milliseconds since 1970. It returns
/// `None` for a text that names no period, which alone does not make the query invalid.
fn parse(
    query: &v1::SearchRequest,
    attributes: &Attributes,
    period: impl FnMut(&str) -> Option<std::ops::Range<i64>>,
) -> Result<Query, Failure> {
    let filter = query.filter.as_ref().map(filter_of).transpose()?;
    let input = QueryInput {
        text: &query.query,
        filter: filter.as_ref(),
        order_attribute: Some(query.order_attribute.as_str()).filter(|name| !name.is_empty()),
    };
    Query::new(input, attributes, period).map_err(|error| match &error {
        QueryError::Limit(limit) => too_long(*limit),
        QueryError::NotDeclared { name } => {
            Failure::new(Reason::AttributeNotDeclared, error.to_string()).with("attribute", name)
        }
        QueryError::Invalid(why) => Failure::new(Reason::InvalidFilter, why.as_str()),
    })
}

fn unknown_time_zone(name: &str) -> Failure {
    let shown: String = name.chars().take(TIME_ZONE_CHARACTERS_SHOWN).collect();
    let why = format!("there is no time zone {shown:?}; use an IANA name, such as Europe/Berlin");
    Failure::new(Reason::InvalidTimeZone, why)
}

fn too_long(error: QueryLimitError) -> Failure {
    let (limit, max, actual) = match error {
        QueryLimitError::Characters { actual } => {
            ("query_characters_max", QUERY_CHARACTERS_MAX, actual)
        }
        QueryLimitError::Words { actual } => ("query_words_max", QUERY_WORDS_MAX, actual),
        QueryLimitError::FilterParts { actual } => ("filter_parts_max", FILTER_PARTS_MAX, actual),
        QueryLimitError::FilterDepth { actual } => ("filter_depth_max", FILTER_DEPTH_MAX, actual),
    };
    Failure {
        message: error.to_string(),
        ..Failure::argument_limit(limit, max as u64, actual as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 15 January 2026, 12:00 UTC.
    const WINTER_MS: i64 = 1_768_478_400_000;
    const HOUR_MS: i64 = 3_600_000;

    fn typed(text: &str, time_zone: &str) -> Result<SearchTerms, Failure> {
        let request = v1::SearchRequest {
            query: text.to_owned(),
            time_zone: time_zone.to_owned(),
            ..v1::SearchRequest::default()
        };
        search_query(&request, &Attributes::default(), WINTER_MS)
    }

    #[test]
    fn periods_are_those_of_the_time_zone() {
        let text = "on:2026-07-01 -after:yesterday on:soon";
        let utc = typed(text, "").expect("UTC");
        let days = utc.periods.iter().map(|period| period.text.as_str());
        assert_eq!(Vec::from_iter(days), ["2026-07-01", "yesterday"]);
        let berlin = typed(text, "Europe/Berlin").expect("a time zone");
        let ahead = |at: usize| utc.periods[at].start_ms - berlin.periods[at].start_ms;
        assert_eq!([ahead(0), ahead(1)], [2 * HOUR_MS, HOUR_MS]);
        assert_ne!(parse_query(&berlin).ok(), parse_query(&utc).ok());
    }

    #[test]
    fn errors_name_time_zone_and_limit() {
        let unknown = typed("a", "Europe/Atlantis");
        let unknown = unknown.expect_err("no such time zone");
        assert_eq!(unknown.reason, Reason::InvalidTimeZone);
        assert!(unknown.message.contains("Europe/Atlantis"), "{unknown}");
        for (text, limit) in [
            ("a".repeat(501), "query_characters_max"),
            ("a ".repeat(65), "query_words_max"),
        ] {
            let failure = typed(&text, "").expect_err("too long");
            assert_eq!(failure.reason, Reason::TooLarge);
            assert_eq!(failure.metadata[0], ("limit", limit.to_owned()));
        }
    }
}
