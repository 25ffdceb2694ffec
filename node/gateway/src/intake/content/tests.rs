//! Tests which contents are accepted, as the generated encoder writes them, and which are rejected.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

use carillon_proto::v1::attachment::Kind;
use carillon_proto::v1::text_style::Style;

use super::*;

fn content(kind: Kind) -> v1::Content {
    let attachment = v1::Attachment {
        fallback: "Something".into(),
        kind: Some(kind),
    };
    v1::Content {
        attachments: vec![attachment],
        ..v1::Content::default()
    }
}

fn text(body: &str) -> v1::Content {
    v1::Content::plain(body)
}

fn custom(name: &str, data: &'static [u8]) -> v1::Content {
    content(Kind::Custom(v1::Custom {
        r#type: name.into(),
        data: data.into(),
    }))
}

fn media(url: &str) -> Option<v1::Media> {
    Some(v1::Media {
        url: url.into(),
        name: "Dog.jpeg".into(),
        mime_type: "image/jpeg".into(),
        size_bytes: 1 << 33,
        sha256: vec![7; 32].into(),
        thumbnail: vec![1; 100].into(),
    })
}

fn image(media: Option<v1::Media>) -> v1::Content {
    content(Kind::Image(Box::new(v1::Image {
        media,
        width: 640,
        height: 480,
        preview_url: "media:small".into(),
    })))
}

fn forwarded(messages: Vec<v1::Content>) -> v1::Content {
    let message = |content| v1::ForwardedMessage {
        sender_id: "alice".into(),
        sent_at_ms: 1,
        content: Some(content),
        source: Some(v1::ForwardSource {
            conversation_id: "team".into(),
            seq: 1,
        }),
        verified: true,
    };
    content(Kind::Forwarded(v1::Forwarded {
        title: "Yesterday".into(),
        messages: messages.into_iter().map(message).collect(),
    }))
}

fn location(latitude: f64) -> v1::Content {
    content(Kind::Location(Box::new(v1::Location {
        latitude,
        longitude: -180.0,
        name: "Null Island".into(),
        address: String::new(),
    })))
}

/// A text of 4 UTF-16 code units with a style.
fn styled(start: u32, length: u32, style: Option<Style>) -> v1::Content {
    v1::Content {
        styles: vec![v1::TextStyle {
            start,
            length,
            style,
        }],
        ..text("a🐕b")
    }
}

fn without_fallback(mut content: v1::Content) -> v1::Content {
    content.attachments[0].fallback.clear();
    content
}

const BOLD: Option<Style> = Some(Style::Emphasis(v1::Emphasis::Bold as i32));

/// One content of each kind, with all optional fields set.
fn all_kinds() -> Vec<v1::Content> {
    let media = || media("https://files.example/1");
    vec![
        text("日本"),
        text(&"x".repeat(CONTENT_BYTES_MAX - 8)),
        custom("acme.poll", b"\xff\0"),
        custom("a", b""),
        image(media()),
        content(Kind::Audio(Box::new(v1::Audio {
            media: media(),
            duration_ms: u32::MAX,
        }))),
        content(Kind::Video(Box::new(v1::Video {
            media: media(),
            width: 1,
            height: 2,
            duration_ms: 3,
        }))),
        content(Kind::File(Box::new(v1::File { media: media() }))),
        content(Kind::Sticker(v1::Sticker {
            pack_id: "cats".into(),
            sticker_id: "7".into(),
            url: "https://files.example/7".into(),
        })),
        location(90.0),
        content(Kind::Contact(v1::ContactCard {
            user_id: "bob".into(),
            name: "Bob".into(),
        })),
        forwarded(vec![text("a"), forwarded(vec![forwarded(vec![text("b")])])]),
        content(Kind::Encrypted(v1::Encrypted {
            scheme: "mls".into(),
            data: vec![0].into(),
        })),
        without_fallback(image(media())),
        content(Kind::Link(Box::new(v1::LinkPreview {
            url: "https://a.example".into(),
            title: "A".into(),
            description: "About A".into(),
            site_name: "Example".into(),
            image: Some(v1::Image {
                media: media(),
                ..v1::Image::default()
            }),
        }))),
        styled(1, 2, BOLD),
        styled(0, 4, Some(Style::LinkUrl("https://a.example".into()))),
        styled(3, 1, Some(Style::UserId("bob".into()))),
        styled(3, 1, Some(Style::GroupId("general".into()))),
        styled(0, 1, Some(Style::CodeLanguage(String::new()))),
        v1::Content {
            reply_to_seq: (1 << 53) - 1,
            mentioned_user_ids: vec!["alice".into(), "bob".into()],
            mentions_all: true,
            markdown: true,
            attributes: [("k".to_owned(), "v".to_owned()), ("e".into(), "".into())].into(),
            ..text("hi")
        },
    ]
}

#[test]
fn accepts_valid_content() {
    for good in all_kinds() {
        if let Err(failure) = check(&good.encode_to_vec()) {
            panic!("{failure}: {good:?}");
        }
    }
}

#[test]
fn rejects_invalid_content() {
    let mention = |id: &str| v1::Content {
        mentioned_user_ids: vec![id.into()],
        ..text("hi")
    };
    let many = v1::Content {
        mentioned_user_ids: vec!["bob".into(); 101],
        ..text("hi")
    };
    let mut album = image(media("u"));
    album.attachments = vec![album.attachments[0].clone(); 31];
    let mut no_kind = image(None);
    no_kind.attachments[0].kind = None;
    let mut half_a_hash = media("u").expect("some");
    half_a_hash.sha256 = vec![7; 16].into();
    let deep = (0..4).fold(text("a"), |inner, _| forwarded(vec![inner]));
    let nothing_said = v1::Content {
        text: String::new(),
        ..mention("bob")
    };

    for (name, content, reason) in [
        ("empty", v1::Content::default(), Reason::InvalidContent),
        ("empty text", text(""), Reason::InvalidContent),
        (
            "no plain number in JSON",
            v1::Content {
                reply_to_seq: 1 << 53,
                ..text("hi")
            },
            Reason::InvalidContent,
        ),
        ("many attachments", album, Reason::InvalidContent),
        ("no kind", no_kind, Reason::InvalidContent),
        (
            "no fallback",
            without_fallback(location(0.0)),
            Reason::InvalidContent,
        ),
        (
            "empty forward",
            forwarded(vec![text("")]),
            Reason::InvalidContent,
        ),
        ("no style", styled(0, 1, None), Reason::InvalidContent),
        ("empty style", styled(0, 0, BOLD), Reason::InvalidContent),
        ("half a dog", styled(0, 2, BOLD), Reason::InvalidContent),
        (
            "beyond the text",
            styled(3, 2, BOLD),
            Reason::InvalidContent,
        ),
        (
            "overflow",
            styled(u32::MAX, 2, BOLD),
            Reason::InvalidContent,
        ),
        ("no type", custom("", b"x"), Reason::InvalidContent),
        (
            "long type",
            custom(&"t".repeat(65), b""),
            Reason::InvalidContent,
        ),
        ("no file", image(None), Reason::InvalidContent),
        ("no url", image(media("")), Reason::InvalidContent),
        (
            "half a hash",
            image(Some(half_a_hash)),
            Reason::InvalidContent,
        ),
        ("beyond the pole", location(90.1), Reason::InvalidContent),
        ("nowhere", location(f64::NAN), Reason::InvalidContent),
        (
            "nothing forwarded",
            forwarded(vec![]),
            Reason::InvalidContent,
        ),
        ("forwarded too deeply", deep, Reason::InvalidContent),
        ("no user", mention("a b"), Reason::InvalidContent),
        ("many mentions", many, Reason::InvalidContent),
        ("only a mention", nothing_said, Reason::InvalidContent),
        (
            "too large",
            text(&"x".repeat(CONTENT_BYTES_MAX)),
            Reason::TooLarge,
        ),
    ] {
        let failure = check(&content.encode_to_vec()).expect_err(name);
        assert_eq!(failure.reason, reason, "{name}: {failure}");
    }
}

#[test]
fn only_a_single_text_is_plain() {
    let mut answer = text("Yes");
    answer.reply_to_seq = 7;
    for (content, expected) in [
        (text("Yes"), true),
        (text(&"x".repeat(1_000)), true),
        (custom("poll", b"{}"), false),
        (answer, false),
        (image(media("https://a.example/dog.jpeg")), false),
    ] {
        let encoded = content.encode_to_vec();
        check(&encoded).expect("a valid content");
        assert_eq!(is_plain(&encoded), expected, "{content:?}");
    }
}

#[test]
fn rejects_ambiguous_encodings() {
    let twice = [text("a"), text("b")].map(|text| text.encode_to_vec());
    let cases: [(&str, &[u8]); 8] = [
        ("two texts", &twice.concat()),
        ("not UTF-8", &[0x0a, 1, 0xff]),
        (
            "text twice, first not UTF-8",
            &[0x0a, 1, 0xff, 0x0a, 1, b'a'],
        ),
        ("unknown field", &[0x0a, 1, b'a', 0x82, 0x01, 0]),
        ("a number", &[0x08, 1]),
        ("cut off", &[0x0a, 9, 0x0a]),
        ("a group", &[0x0b, 0x0c]),
        ("field 0", &[0x02, 0]),
    ];
    for (name, encoded) in cases {
        let failure = check(encoded).expect_err(name);
        assert_eq!(failure.reason, Reason::InvalidContent, "{name}");
    }
}

/// Readers can decode every accepted content, and no bytes cause a panic.
#[test]
fn accepted_content_can_be_decoded() {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    let seed = std::env::var("CARILLON_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let good: Vec<Vec<u8>> = all_kinds()
        .iter()
        .map(Message::encode_to_vec)
        .filter(|encoded| encoded.len() < 1_000)
        .collect();
    let mut taken = 0;
    for _ in 0..200_000 {
        let mut bytes = good[rng.random_range(0..good.len())].clone();
        for _ in 0..rng.random_range(1..4) {
            let at = rng.random_range(0..bytes.len());
            bytes[at] = rng.random();
        }
        if check(&bytes).is_ok() {
            taken += 1;
            let read = v1::Content::decode(&*bytes);
            assert!(
                read.is_ok_and(|read| !read.text.is_empty() || !read.attachments.is_empty()),
                "{bytes:?}"
            );
        }
    }
    assert!(
        taken > 1_000,
        "only {taken} contents were accepted, too few to test anything"
    );
}
