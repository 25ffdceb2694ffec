//! Declared attributes: their configuration, the check of new values, and filters in requests.
//!
//! An *attribute* is a name and a text value that an application adds to a message. The
//! configuration may *declare* its type, so that searches can compare and sort by it. The index
//! leaves out a value of another type, so the gateway rejects it when the message is written.
//!
//! Protobuf has no absent text or number here, so an empty bound and the time 0 mean no limit.

use std::collections::BTreeMap;
use std::ops::Bound;

use carillon_api::error::{Failure, Reason};
use carillon_config::{self as config, SearchConfig};
use carillon_core::UserId;
use carillon_proto::v1::attribute_filter::Condition;
use carillon_proto::v1::search_filter::Kind;
use carillon_proto::{twin, v1};
use carillon_search_index::{AttributeType, Attributes, Comparison, Filter};

/// The attributes that a node's configuration declares.
pub fn declared_attributes(search: Option<&SearchConfig>) -> Attributes {
    let declared = search.into_iter().flat_map(|search| &search.attributes);
    let typed = declared.map(|(name, kind)| {
        // `twin!` maps each variant to the one with the same name.
        let kind = twin!(kind, config::AttributeType => AttributeType {
            Keyword, Text, Number, Time,
        });
        (name.clone(), kind)
    });
    typed.collect()
}

/// Checks the attributes of a new content.
///
/// # Errors
/// INVALID_ATTRIBUTE if the value of a declared attribute has another type.
pub fn check_attributes(
    declared: &Attributes,
    values: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    for (name, value) in values {
        if let Some(attribute) = declared.get(name)
            && !attribute.kind.accepts(value)
        {
            let (kind, expected) = (attribute.kind.name(), attribute.kind.expected());
            let why = format!(
                "the attribute {name} is declared as a {kind}, but its value has another type; send \
                 {expected}, or leave the attribute out"
            );
            return Err(Failure::new(Reason::InvalidAttribute, why).with("attribute", name));
        }
    }
    Ok(())
}

fn invalid(why: &str) -> Failure {
    Failure::new(Reason::InvalidFilter, format!("invalid filter: {why}"))
}

/// Converts the filter of a request. The decoder has limited its depth.
/// It checks only the form, and not the names and types of attributes.
pub(super) fn filter_of(filter: &v1::SearchFilter) -> Result<Filter, Failure> {
    let several = |several: &v1::SearchFilters| -> Result<Vec<Filter>, Failure> {
        if several.filters.is_empty() {
            return Err(invalid(
                "a list has no filters; add one, or remove the list",
            ));
        }
        several.filters.iter().map(filter_of).collect()
    };
    Ok(match &filter.kind {
        None => return Err(invalid("a part has no kind; set exactly one")),
        Some(Kind::AllOf(all)) => Filter::AllOf(several(all)?),
        Some(Kind::AnyOf(any)) => Filter::AnyOf(several(any)?),
        Some(Kind::NoneOf(none)) => Filter::NoneOf(several(none)?),
        Some(Kind::Attribute(attribute)) => {
            Filter::Attribute(attribute.name.clone(), comparison_of(attribute)?)
        }
        Some(Kind::Query(text)) if text.trim().is_empty() => {
            return Err(invalid("a query is empty; remove this part"));
        }
        Some(Kind::Query(text)) => Filter::Query(text.clone()),
        Some(Kind::SenderId(id)) => Filter::Sender(UserId::copied(id)?.as_str().to_owned()),
        Some(Kind::Sent(sent)) => {
            let or = |ms: i64, open: i64| if ms == 0 { open } else { ms };
            Filter::Sent(or(sent.start_ms, i64::MIN)..or(sent.end_ms, i64::MAX))
        }
    })
}

fn comparison_of(filter: &v1::AttributeFilter) -> Result<Comparison, Failure> {
    Ok(match &filter.condition {
        None => return Err(invalid("an attribute has no condition; set exactly one")),
        Some(Condition::Equals(value)) => Comparison::Equals(value.clone()),
        Some(Condition::Prefix(prefix)) => Comparison::Prefix(prefix.clone()),
        Some(Condition::Words(words)) => Comparison::Words(words.clone()),
        Some(Condition::Exists(exists)) => Comparison::Exists(*exists),
        Some(Condition::Range(range)) => {
            match (bound(&range.gt, &range.gte)?, bound(&range.lt, &range.lte)?) {
                (Bound::Unbounded, Bound::Unbounded) => {
                    return Err(invalid("a range has no bound; set gt, gte, lt or lte"));
                }
                (lower, upper) => Comparison::Range(lower, upper),
            }
        }
    })
}

/// Converts one side of a range: `gt` and `gte`, or `lt` and `lte`.
fn bound(excluded: &str, included: &str) -> Result<Bound<String>, Failure> {
    match (excluded, included) {
        ("", "") => Ok(Bound::Unbounded),
        (value, "") => Ok(Bound::Excluded(value.to_owned())),
        ("", value) => Ok(Bound::Included(value.to_owned())),
        _ => Err(invalid("a range has two bounds on one side; remove one")),
    }
}
