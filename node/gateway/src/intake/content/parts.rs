//! The parts of a `Content` that clients may send, with their limits. They mirror chat.proto;
//! `tests.rs` checks each of them against the generated types.
//!
//! The parent module walks an encoded content along these tables, starting at [`CONTENT`], and
//! rejects each field that they lack. So a new field of chat.proto needs a row here before a client
//! can send it. The first argument of `field` is the protobuf number. A `Number` with the maximum 1
//! is a `bool`, and a map is a list of parts with a name and a value.

use carillon_api::limits::{
    ATTACHMENTS_MAX, ATTRIBUTES_MAX, CONTENT_BYTES_MAX, CUSTOM_TYPE_BYTES_MAX,
    DESCRIPTION_BYTES_MAX, FORWARDS_MAX, LABEL_BYTES_MAX, MENTIONS_MAX, NUMBER_MAX, STYLES_MAX,
    THUMBNAIL_BYTES_MAX, TIME_MS_MAX, URL_BYTES_MAX,
};
use carillon_proto::v1::Emphasis;
use prost::encoding::WireType;

/// Maximum depth of forwarded messages that contain forwarded messages.
pub const FORWARDS_DEPTH_MAX: u32 = 3;

/// Maximum number of fields in a part: those of `ATTACHMENT`. It is the size of the walk's array of
/// counters, so it must grow with the largest part.
pub const FIELDS_MAX: usize = 13;

/// A message type of the contract.
pub struct Part {
    /// Human-readable name, for errors.
    pub name: &'static str,

    pub fields: &'static [Field],
}

/// A field of a [`Part`], with its protobuf number.
pub struct Field {
    pub number: u32,
    /// Human-readable name, for errors.
    pub name: &'static str,
    pub times: Times,
    pub kind: Kind,
}

/// How often a field may occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Times {
    /// At most once.
    Optional,
    /// Exactly once, and not empty.
    Required,
    /// One of the alternatives of a part; exactly one of them must be set.
    OneOf,
    /// At most this many times.
    AtMost(u32),
    /// At least once, and at most this many times.
    OneOrMore(u32),
}

impl Times {
    pub fn max(self) -> u32 {
        match self {
            Times::Optional | Times::Required | Times::OneOf => 1,
            Times::AtMost(max) | Times::OneOrMore(max) => max,
        }
    }

    pub fn is_needed(self) -> bool {
        matches!(self, Times::Required | Times::OneOrMore(_))
    }
}

/// The type of a field's value, with its limit.
#[derive(Clone, Copy)]
pub enum Kind {
    Text {
        bytes_max: usize,
    },
    /// The id of a user.
    User,
    /// The id of a group or a channel.
    Group,
    Bytes {
        bytes_max: usize,
    },
    /// A SHA-256 hash.
    Hash,
    Number {
        max: u64,
    },
    /// An angle between `-max` and `max`.
    Degrees {
        max: f64,
    },
    Part(&'static Part),
    /// A nested `Content`, one level deeper.
    Content,
}

impl Kind {
    pub fn wire_type(self) -> WireType {
        match self {
            Kind::Number { .. } => WireType::Varint,
            Kind::Degrees { .. } => WireType::SixtyFourBit,
            Kind::Text { .. }
            | Kind::User
            | Kind::Group
            | Kind::Bytes { .. }
            | Kind::Hash
            | Kind::Part(_)
            | Kind::Content => WireType::LengthDelimited,
        }
    }
}

const fn field(number: u32, name: &'static str, times: Times, kind: Kind) -> Field {
    Field {
        number,
        name,
        times,
        kind,
    }
}

const fn part(name: &'static str, fields: &'static [Field]) -> Part {
    Part { name, fields }
}

const LABEL: Kind = Kind::Text {
    bytes_max: LABEL_BYTES_MAX,
};
const URL: Kind = Kind::Text {
    bytes_max: URL_BYTES_MAX,
};
const DESCRIPTION: Kind = Kind::Text {
    bytes_max: DESCRIPTION_BYTES_MAX,
};
const U32: Kind = Kind::Number {
    max: u32::MAX as u64,
};
const U64: Kind = Kind::Number { max: NUMBER_MAX };

use Times::{AtMost, OneOf, OneOrMore, Optional, Required};

pub static CONTENT: Part = part(
    "content",
    &[
        field(
            1,
            "text",
            Optional,
            Kind::Text {
                bytes_max: CONTENT_BYTES_MAX,
            },
        ),
        field(2, "styles", AtMost(STYLES_MAX), Kind::Part(&STYLE)),
        field(
            3,
            "attachments",
            AtMost(ATTACHMENTS_MAX),
            Kind::Part(&ATTACHMENT),
        ),
        field(4, "reply to", Optional, U64),
        field(5, "mentioned users", AtMost(MENTIONS_MAX), Kind::User),
        field(6, "mention of all", Optional, Kind::Number { max: 1 }),
        field(
            7,
            "attributes",
            AtMost(ATTRIBUTES_MAX),
            Kind::Part(&ATTRIBUTE),
        ),
        field(8, "markdown", Optional, Kind::Number { max: 1 }),
    ],
);

static STYLE: Part = part(
    "style",
    &[
        field(1, "start", Optional, U32),
        field(2, "length", Optional, U32),
        field(
            3,
            "emphasis",
            OneOf,
            Kind::Number {
                // The highest value of the enum.
                max: Emphasis::Quote as u64,
            },
        ),
        field(4, "link", OneOf, URL),
        field(5, "user id", OneOf, Kind::User),
        field(
            6,
            "code language",
            OneOf,
            Kind::Text {
                bytes_max: CUSTOM_TYPE_BYTES_MAX,
            },
        ),
        field(7, "group id", OneOf, Kind::Group),
    ],
);

static ATTACHMENT: Part = part(
    "attachment",
    &[
        field(1, "fallback", Optional, DESCRIPTION),
        field(2, "image", OneOf, Kind::Part(&IMAGE)),
        field(3, "file", OneOf, Kind::Part(&FILE)),
        field(4, "link preview", OneOf, Kind::Part(&LINK)),
        field(7, "encrypted part", OneOf, Kind::Part(&ENCRYPTED)),
        field(8, "custom content", OneOf, Kind::Part(&CUSTOM)),
        field(9, "audio", OneOf, Kind::Part(&AUDIO)),
        field(10, "video", OneOf, Kind::Part(&VIDEO)),
        field(11, "sticker", OneOf, Kind::Part(&STICKER)),
        field(12, "location", OneOf, Kind::Part(&LOCATION)),
        field(13, "contact", OneOf, Kind::Part(&CONTACT)),
        field(14, "forwarded part", OneOf, Kind::Part(&FORWARDED)),
        field(15, "repost", OneOf, Kind::Part(&REPOST)),
    ],
);

static REPOST: Part = part(
    "repost",
    &[
        field(1, "conversation id", Required, DESCRIPTION),
        field(2, "seq", Required, U64),
        // Reads fill in the original, so a client that edits the post may send it back. The intake
        // removes it.
        field(
            3,
            "original",
            Optional,
            Kind::Bytes {
                bytes_max: CONTENT_BYTES_MAX,
            },
        ),
    ],
);

static LINK: Part = part(
    "link preview",
    &[
        field(1, "url", Required, URL),
        field(2, "title", Optional, LABEL),
        field(3, "description", Optional, DESCRIPTION),
        field(4, "site name", Optional, LABEL),
        field(5, "image", Optional, Kind::Part(&IMAGE)),
    ],
);

static CUSTOM: Part = part(
    "custom content",
    &[
        field(
            1,
            "type",
            Required,
            Kind::Text {
                bytes_max: CUSTOM_TYPE_BYTES_MAX,
            },
        ),
        field(
            2,
            "data",
            Optional,
            Kind::Bytes {
                bytes_max: CONTENT_BYTES_MAX,
            },
        ),
    ],
);

static MEDIA: Part = part(
    "media",
    &[
        field(1, "url", Required, URL),
        field(2, "name", Optional, LABEL),
        field(3, "mime type", Optional, LABEL),
        field(4, "size", Optional, U64),
        field(5, "hash", Optional, Kind::Hash),
        field(
            6,
            "thumbnail",
            Optional,
            Kind::Bytes {
                bytes_max: THUMBNAIL_BYTES_MAX,
            },
        ),
    ],
);

static IMAGE: Part = part(
    "image",
    &[
        field(1, "media", Required, Kind::Part(&MEDIA)),
        field(2, "width", Optional, U32),
        field(3, "height", Optional, U32),
        field(4, "preview url", Optional, URL),
    ],
);

static AUDIO: Part = part(
    "audio",
    &[
        field(1, "media", Required, Kind::Part(&MEDIA)),
        field(2, "duration", Optional, U32),
    ],
);

static VIDEO: Part = part(
    "video",
    &[
        field(1, "media", Required, Kind::Part(&MEDIA)),
        field(2, "width", Optional, U32),
        field(3, "height", Optional, U32),
        field(4, "duration", Optional, U32),
    ],
);

static FILE: Part = part("file", &[field(1, "media", Required, Kind::Part(&MEDIA))]);

static STICKER: Part = part(
    "sticker",
    &[
        field(1, "pack", Optional, LABEL),
        field(2, "id", Required, LABEL),
        field(3, "url", Optional, URL),
    ],
);

static LOCATION: Part = part(
    "location",
    &[
        field(1, "latitude", Optional, Kind::Degrees { max: 90.0 }),
        field(2, "longitude", Optional, Kind::Degrees { max: 180.0 }),
        field(3, "name", Optional, LABEL),
        field(4, "address", Optional, DESCRIPTION),
    ],
);

static CONTACT: Part = part(
    "contact",
    &[
        field(1, "user id", Required, Kind::User),
        field(2, "name", Optional, LABEL),
    ],
);

static FORWARDED: Part = part(
    "forwarded part",
    &[
        field(1, "title", Optional, LABEL),
        field(
            2,
            "messages",
            OneOrMore(FORWARDS_MAX),
            Kind::Part(&FORWARDED_MESSAGE),
        ),
    ],
);

static FORWARDED_MESSAGE: Part = part(
    "forwarded message",
    &[
        field(1, "sender id", Required, Kind::User),
        field(
            2,
            "time",
            Optional,
            Kind::Number {
                max: TIME_MS_MAX as u64,
            },
        ),
        field(3, "content", Required, Kind::Content),
        field(4, "source", Optional, Kind::Part(&FORWARD_SOURCE)),
        // A client may send the mark, but the node keeps it only after it has checked the original.
        field(5, "verified mark", Optional, Kind::Number { max: 1 }),
    ],
);

static FORWARD_SOURCE: Part = part(
    "source of a forwarded message",
    &[
        field(1, "conversation id", Required, DESCRIPTION),
        field(2, "seq", Required, U64),
    ],
);

static ENCRYPTED: Part = part(
    "encrypted part",
    &[
        field(
            1,
            "scheme",
            Required,
            Kind::Text {
                bytes_max: CUSTOM_TYPE_BYTES_MAX,
            },
        ),
        field(
            2,
            "data",
            Required,
            Kind::Bytes {
                bytes_max: CONTENT_BYTES_MAX,
            },
        ),
    ],
);

static ATTRIBUTE: Part = part(
    "attribute",
    &[
        field(1, "name", Required, LABEL),
        field(2, "value", Optional, DESCRIPTION),
    ],
);
