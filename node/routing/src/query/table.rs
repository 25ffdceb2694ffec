//! The macros that turn the rows of `queries!` into code. They use the names of the parent module.

/// Defines all queries. Its first token is `$`, which the macros that it defines need.
macro_rules! queries {
    (
        $d:tt
        client_reads {$(
            $read_tag:literal $request:ident($($subject:ident).+: $id:ty) -> $response:ident
            $(, after $key:ty)? $(, for $method:ident)?;
        )+}
        of_one_slot {$(
            $tag:literal $kind:ident: $query:ident($field:ident) -> $answer:ty;
        )+}
        of_several_slots {$(
            $several_tag:literal $several_kind:ident: $several_query:ident($($fields:ident),+)
            -> $several_answer:ty;
        )+}
    ) => {
        typed_queries! {
            $d
            $($read_tag $request(ClientRead<v1::$request>) -> v1::$response, false, $($subject).+;)+
            $($tag $kind(internal::$query) -> $answer, false, $field;)+
            $($several_tag $several_kind(internal::$several_query)
                -> $several_answer, true, $($fields),+;)+
        }
        client_reads! {
            $d
            $($read_tag $request($($subject).+: $id) -> $response, [$($key)?], [$($method)?];)+
        }
    };
}

/// Defines what all queries have. After the answer, a row has `IS_ABOUT_SEVERAL` and the fields that
/// select the shard.
macro_rules! typed_queries {
    ($d:tt $(
        $tag:literal $kind:ident($query:ty) -> $answer:ty, $several:literal, $($($field:ident).+),+;
    )+) => {
        /// A query of any kind, as a shard receives it.
        #[derive(Debug, PartialEq)]
        pub enum Query {$(
            #[doc = concat!("A `", stringify!($query), "`.")]
            $kind($query),
        )+}

        /// The answer to a query of any kind.
        #[derive(Debug)]
        pub enum AnswerKind {$(
            #[doc = concat!("The answer to [`Query::", stringify!($kind), "`].")]
            $kind($answer),
        )+}

        $(impl TypedQuery for $query {
            type Answer = $answer;
            const TAG: u8 = $tag;
            const IS_ABOUT_SEVERAL: bool = $several;

            fn answer_kind(answer: $answer) -> AnswerKind {
                AnswerKind::$kind(answer)
            }
        })+

        impl Query {
            /// The tags and names of all kinds.
            pub const KINDS: &[(u8, &str)] = &[$(($tag, stringify!($kind))),+];

            /// Decodes what [`TypedQuery::encoded`] returns.
            ///
            /// # Errors
            /// When the query is damaged, or of a kind that this release does not have.
            pub fn decode(mut encoded: Bytes) -> Result<Self, String> {
                let query = match encoded.try_get_u8() {
                    $(Ok($tag) => Message::decode(encoded).map(Query::$kind),)+
                    _ => return Err("cannot decode the query: its kind is unknown".to_owned()),
                };
                query.map_err(|error| format!("cannot decode the query: {error}"))
            }

            /// Whether a shard with these slots has all data for the query.
            pub fn is_within(&self, slots: SlotRange) -> bool {
                match self {
                    $(Query::$kind(query) => $(query.$($field).+.is_within(slots))&&+,)+
                }
            }
        }

        impl AnswerKind {
            fn tag(&self) -> u8 {
                match self {
                    $(AnswerKind::$kind(_) => $tag,)+
                }
            }

            fn encoded(&self, header: &[u8]) -> Bytes {
                match self {
                    $(AnswerKind::$kind(answer) => with_header(header, answer),)+
                }
            }
        }

        /// Evaluates an expression with the message of a query, whatever its kind.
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
        $tag:literal $request:ident($($subject:ident).+: $id:ty) -> $response:ident,
        [$($key:ty)?], [$($method:ident)?];
    )+) => {
        $(
            $(impl ClientRead<v1::$request> {
                /// The page token of this list.
                pub const TOKEN: PageToken<$key> = PageToken::new($tag);

                /// The requested page.
                ///
                /// # Errors
                /// INVALID_PAGE_TOKEN when the token is damaged or belongs to another list.
                pub fn page(&self) -> Result<Page<$key>, Failure> {
                    Self::TOKEN.page(self.request.page_size, &self.request.page_token)
                }
            })?

            impl CheckedRead for ClientRead<v1::$request> {
                fn checked_slot(&self) -> Result<Slot, Failure> {
                    let slot = <$id>::copied(&self.$($subject).+)?.slot();
                    $(let _: Page<$key> = self.page()?;)?
                    Ok(slot)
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
