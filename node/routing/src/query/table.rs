//! The macros that turn the rows of `queries!` into code. They use the names of the parent module.
//!
//! A row such as `13 Settings(user) { user: UserId, } -> UserSettings;` has the query's tag on the wire,
//! its name, the field that selects its shard, its fields, and the type of its answer. It becomes a
//! struct, a variant of `Query` and of `AnswerKind`, and an implementation of `TypedQuery`.
//!
//! A row of `client_reads` has no struct of its own. It wraps a client's protobuf request in
//! `ClientRead`, and may name the key of its pages and the gateway's method. Each `since` block has
//! the queries that a cluster version adds. One table keeps the tag, the types and the version of a
//! query from getting out of step.
//!
//! In such a row, `after KEY` makes the read a list whose page token holds a `KEY`, and whose tag
//! is also the token's number. `for METHOD` lets the gateway forward the call without code of its
//! own. Nodes of two releases exchange the tags, so a released tag must never change.

/// Defines all queries. Its first token is `$`. A macro cannot write `$` for a macro that it
/// defines, so these use the token as `$d`.
macro_rules! queries {
    (
        $d:tt $(since $version:expr => {
            client_reads {$(
                $read_tag:literal $request:ident($($read_subject:ident).+) -> $response:ident
                $(, after $key:ty)? $(, for $method:ident)?;
            )*}
            $(
                $(#[$doc:meta])+
                $tag:literal $query:ident($($subject:ident).+) {
                    $($(#[$field_doc:meta])* $field:ident: $type:ty,)+
                } -> $answer:ty;
            )*
        })+
    ) => {
        $($(
            $(#[$doc])+
            #[derive(Clone, Debug, PartialEq, Decode, Encode)]
            pub struct $query {
                $($(#[$field_doc])* pub $field: $type,)+
            }
        )*)+
        typed_queries! {
            $d $(
                $($read_tag $request(ClientRead<v1::$request>)
                    -> v1::$response, $version, $($read_subject).+;)*
                $($tag $query($query) -> $answer, $version, $($subject).+;)*
            )+
        }
        client_reads! {
            $d $($($read_tag $request -> $response, [$($key)?], [$($method)?];)*)+
        }
    };
}

/// Defines what all queries have. A row ends with the field that selects the shard.
macro_rules! typed_queries {
    ($d:tt $(
        $tag:tt $kind:ident($query:ty) -> $answer:ty, $version:expr, $($field:ident).+;
    )+) => {
        /// A query of any kind, as a shard receives it.
        #[derive(Debug, PartialEq, Decode)]
        pub enum Query {$(
            #[doc = concat!("A `", stringify!($query), "`.")]
            #[codec(tag = $tag)]
            $kind($query),
        )+}

        /// The answer to a query of any kind.
        #[derive(Debug, Encode)]
        pub enum AnswerKind {$(
            #[doc = concat!("The answer to [`Query::", stringify!($kind), "`].")]
            #[codec(tag = $tag)]
            $kind($answer),
        )+}

        $(impl TypedQuery for $query {
            type Answer = $answer;
            const TAG: u8 = $tag;

            fn subject(&self) -> &dyn Subject {
                &self.$($field).+
            }

            fn answer_kind(answer: $answer) -> AnswerKind {
                AnswerKind::$kind(answer)
            }
        })+

        impl Query {
            /// The tags of all kinds.
            pub const TAGS: &[u8] = &[$($tag),+];

            /// Whether a shard with these slots has all data for the query.
            pub fn is_within(&self, slots: SlotRange) -> bool {
                match self {
                    $(Query::$kind(query) => query.subject().is_within(slots),)+
                }
            }
        }

        /// The oldest cluster version in which an encoded query may be sent.
        pub fn required_version(query: &[u8]) -> ClusterVersion {
            match query.first() {
                $(Some(&$tag) => $version,)+
                // An unknown tag needs no version: the shard fails to decode the query.
                _ => ClusterVersion::MIN,
            }
        }

        /// Evaluates an expression with the struct of a query, whatever its kind.
        #[macro_export]
        macro_rules! with_query {
            ($d query:expr, $d inner:ident => $d result:expr) => {
                match $d query {
                    $($crate::query::Query::$kind($d inner) => $d result,)+
                }
            };
        }
    };
}

/// Defines what only the reads of clients have: their pages, their checks and their calls.
macro_rules! client_reads {
    ($d:tt $(
        $tag:literal $request:ident -> $response:ident, [$($key:ty)?], [$($method:ident)?];
    )+) => {
        $(
            $(impl ClientRead<v1::$request> {
                /// The page token of this list.
                pub const TOKEN: PageToken<$key> = PageToken::new($tag);

                /// The requested page.
                ///
                /// # Errors
                /// INVALID_PAGE_TOKEN when the token is damaged or belongs to another list.
                pub fn page(&self) -> Result<PageRequest<$key>, Failure> {
                    Self::TOKEN.page(self.request.page_size, &self.request.page_token)
                }
            })?

            impl CheckedRead for ClientRead<v1::$request> {
                fn check(&self) -> Result<(), Failure> {
                    self.subject().check()?;
                    // Only lists with pages have a token. The type is named so that the repetition
                    // depends on `$key`.
                    $(let _: PageRequest<$key> = self.page()?;)?
                    Ok(())
                }
            }
        )+

        /// Passes the calls for which the gateway needs no code to a macro, in rows of the form
        /// `list_pins(ListPinsRequest) -> ListPinsResponse;`.
        #[macro_export]
        macro_rules! forwarded_reads {
            ($d callback:ident) => {
                $d callback! { $($($method($request) -> $response;)?)+ }
            };
        }
    };
}

pub(super) use {client_reads, queries, typed_queries};
