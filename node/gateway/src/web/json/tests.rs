//! Compares both conversions with those of prost-reflect, for random messages of all types.

use carillon_proto::json::{self, CONTRACT, descriptor};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{DeserializeOptions, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;

use super::{SCHEMA, UnknownNames};

const ROUNDS: usize = 40;
const DEPTH_MAX: usize = 5;
const TEXTS: [&str; 7] = [
    "",
    "ann",
    "a,",
    "\"",
    "\\/",
    "\n\t\0\u{1f}\u{7f}",
    "é\u{2028}🔔",
];
const INTEGERS: [u64; 10] = [
    0,
    1,
    2,
    3,
    300,
    1 << 31,
    1 << 32,
    (1 << 53) - 1,
    1 << 53,
    1 << 63,
];
const DOUBLES: [f64; 7] = [0.0, -0.0, 1.0, -52.52, 1e300, f64::INFINITY, f64::NAN];
/// JSON values that only some types accept, separated by spaces.
const ODD_VALUES: &str = r#"null true [] [null] {} {"a":1} {"a":null} 0 -0 -1 1.0 1.5 1e3 -1e3 1e30
    2147483648 4294967296 4294967296.0 9223372036854775808 18446744073709551616 -9223372036854775809
    "" "7" "+7" "-0" "-7" "1.0" "4294967296" "NaN" "-Infinity" "NEWER" "QQ" "QR==" "-_8" "+_8" "Q"
    "\u0041" "\ud800" tru"#;

struct Random {
    rng: StdRng,
    /// Whether a map may have several keys. prost-reflect writes them in random order.
    has_many_keys: bool,
}

/// Calls `check` several times for each type of `carillon.v1`.
fn for_all_types(check: impl Fn(&mut Random, &MessageDescriptor)) {
    let seed = std::env::var("CARILLON_TEST_SEED");
    let seed = seed.map_or_else(|_| rand::random(), |seed| seed.parse().expect("a number"));
    println!("run again with CARILLON_TEST_SEED={seed}");
    let mut random = Random {
        rng: StdRng::seed_from_u64(seed),
        has_many_keys: false,
    };
    for kind in CONTRACT.all_messages() {
        if kind.package_name() == "carillon.v1" {
            for round in 0..ROUNDS {
                random.has_many_keys = round % 4 == 0;
                check(&mut random, &kind);
            }
        }
    }
}

impl Random {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.rng).expect("a choice").clone()
    }

    /// Fields in any order, some of them several times.
    fn fields(&mut self, kind: &MessageDescriptor, depth: usize) -> Vec<FieldDescriptor> {
        let all: Vec<_> = kind.fields().collect();
        let most = (2 * all.len()).min(2 * (DEPTH_MAX - depth));
        let count = self.rng.random_range(0..=most);
        (0..count).map(|_| self.pick(&all)).collect()
    }

    fn text(&mut self) -> String {
        // Lengths of 128 and more need a second byte.
        let times = self.pick(&[1, 1, 1, 50]);
        self.pick(&TEXTS).repeat(times)
    }

    fn key(&mut self) -> String {
        if self.has_many_keys {
            self.text()
        } else {
            String::new()
        }
    }

    fn integer(&mut self) -> u64 {
        let integer = self.pick(&INTEGERS);
        self.pick(&[integer, integer, integer.wrapping_neg()])
    }

    fn encoded(&mut self, kind: &MessageDescriptor, depth: usize) -> Vec<u8> {
        let mut encoded = Vec::new();
        for field in self.fields(kind, depth) {
            let is_unknown = self.rng.random_ratio(1, 20);
            let number = if is_unknown { 1_000 } else { field.number() };
            let mut value = Vec::new();
            let mut wire_type = WireType::LengthDelimited;
            match field.kind() {
                Kind::Message(inner) => value = self.encoded(&inner, depth + 1),
                Kind::String if kind.is_map_entry() && number == 1 => value = self.key().into(),
                Kind::String | Kind::Bytes => value = self.text().into(),
                Kind::Double => {
                    wire_type = WireType::SixtyFourBit;
                    value.extend((self.pick(&DOUBLES) * self.pick(&[1.0, -1.0])).to_le_bytes());
                }
                _ if field.is_list() && self.rng.random() => {
                    for _ in 0..self.rng.random_range(0..3) {
                        encode_varint(self.integer(), &mut value);
                    }
                }
                _ => {
                    wire_type = WireType::Varint;
                    encode_varint(self.integer(), &mut value);
                }
            }
            encode_key(number, wire_type, &mut encoded);
            if wire_type == WireType::LengthDelimited {
                encode_varint(value.len() as u64, &mut encoded);
            }
            encoded.extend(value);
        }
        encoded
    }

    fn object(&mut self, kind: &MessageDescriptor, depth: usize) -> String {
        let mut members = Vec::new();
        for field in self.fields(kind, depth) {
            let name = match self.rng.random_range(0..40) {
                0 => "newer",
                1..10 => field.json_name(),
                _ => field.name(),
            };
            let count = 0..self.rng.random_range(0..3);
            let value = if let Some(odd) = self.odd_value() {
                odd
            } else if field.is_map() {
                let entries = count.map(|_| {
                    format!(
                        "{}:{}",
                        Value::from(self.key()),
                        self.value(&Kind::String, depth)
                    )
                });
                format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
            } else if field.is_list() {
                let items = count.map(|_| self.value(&field.kind(), depth));
                format!("[{}]", items.collect::<Vec<_>>().join(","))
            } else {
                self.value(&field.kind(), depth)
            };
            members.push(format!("\"{name}\": {value}"));
        }
        format!("{{{}}}", members.join(","))
    }

    fn odd_value(&mut self) -> Option<String> {
        self.rng.random_ratio(1, 20).then(|| {
            let values: Vec<_> = ODD_VALUES.split_whitespace().collect();
            self.pick(&values).to_owned()
        })
    }

    fn value(&mut self, kind: &Kind, depth: usize) -> String {
        self.odd_value().unwrap_or_else(|| match kind {
            Kind::Message(kind) => self.object(kind, depth + 1),
            Kind::Enum(kind) => {
                let value = self.pick(&kind.values().collect::<Vec<_>>());
                self.pick(&[format!("\"{}\"", value.name()), value.number().to_string()])
            }
            Kind::String => Value::from(self.text()).to_string(),
            Kind::Bytes => self.pick(&["\"\"", "\"+/8=\""]).to_owned(),
            Kind::Bool => self.rng.random::<bool>().to_string(),
            Kind::Double => format!("\"{}\"", self.pick(&DOUBLES)),
            Kind::Int64 => (self.integer() as i64).to_string(),
            Kind::Uint64 => self.integer().to_string(),
            _ => self.pick(&INTEGERS[..6]).to_string(),
        })
    }
}

#[test]
fn written_json_equals_that_of_reflection() {
    for_all_types(|random, kind| {
        let mut encoded = random.encoded(kind, 0);
        let case = format!("{} {encoded:?}", kind.name());
        let message = DynamicMessage::decode(kind.clone(), &encoded[..]).expect(&case);
        let expected = String::from_utf8(json::write(&message).expect(&case)).expect(&case);
        let written = SCHEMA.write(kind, &encoded).expect(&case);
        let parse = |json: &str| serde_json::from_str::<Value>(json).expect(&case);
        if random.has_many_keys {
            assert_eq!(parse(&written), parse(&expected), "{case}");
            assert_eq!(written.len(), expected.len(), "{case}");
        } else {
            assert_eq!(written, expected, "{case}");
        }
        // A damaged message gives an error or valid JSON.
        if !encoded.is_empty() {
            let index = random.rng.random_range(0..encoded.len());
            encoded[index] = random.rng.random();
            if let Ok(written) = SCHEMA.write(kind, &encoded) {
                parse(&written);
            }
        }
    });
}

/// Checks that both conversions give the same message or the same error.
fn compare_reading(kind: &MessageDescriptor, json: &str, has_many_keys: bool) {
    for unknown in [UnknownNames::Reject, UnknownNames::Ignore] {
        let case = format!("{} {unknown:?} {json}", kind.name());
        let options =
            DeserializeOptions::new().deny_unknown_fields(unknown == UnknownNames::Reject);
        let mut parser = serde_json::Deserializer::from_str(json);
        let expected =
            DynamicMessage::deserialize_with_options(kind.clone(), &mut parser, &options);
        let expected = expected.and_then(|message| parser.end().map(|()| message.encode_to_vec()));
        let outcome = |result: serde_json::Result<Vec<u8>>| match result {
            Ok(encoded) if has_many_keys => {
                let json = SCHEMA.write(kind, &encoded).expect(&case);
                format!("{} bytes: {json}", encoded.len())
            }
            Ok(encoded) => format!("{encoded:?}"),
            // The column may be that of the start or of the end of a value.
            Err(error) => error
                .to_string()
                .replace(&format!("column {}", error.column()), ""),
        };
        let read = SCHEMA.read(kind, json.as_bytes(), unknown);
        assert_eq!(outcome(read), outcome(expected), "{case}");
    }
}

#[test]
fn read_messages_and_errors_equal_those_of_reflection() {
    for_all_types(|random, kind| {
        compare_reading(kind, &random.object(kind, 0), random.has_many_keys);
    });
    // Between them, these have a field of each type and shape.
    for name in [
        "Content",
        "Location",
        "Media",
        "Message",
        "RequestError",
        "Seqs",
        "TextStyle",
    ] {
        let kind = descriptor(name);
        for value in ODD_VALUES.split_whitespace() {
            compare_reading(&kind, value, false);
            for field in kind.fields() {
                compare_reading(&kind, &format!("{{\"{}\":{value}}}", field.name()), false);
            }
        }
    }
}

#[test]
fn deep_nesting_is_an_error() {
    let kind = descriptor("Content");
    let json = r#"{"attachments":[{"forwarded":{"messages":[{"content":"#.repeat(10_000);
    let error = SCHEMA.read(&kind, json.as_bytes(), UnknownNames::Ignore);
    let error = error.expect_err("too deep").to_string();
    assert!(error.contains("recursion limit"), "{error}");

    let mut encoded = Vec::new();
    // The numbers of `content`, `messages`, `forwarded` and `attachments`.
    for number in [3, 2, 14, 3].repeat(100) {
        let mut outer = Vec::new();
        prost::encoding::bytes::encode(number, &encoded, &mut outer);
        encoded = outer;
    }
    let error = SCHEMA.write(&kind, &encoded).expect_err("too deep");
    assert!(error.to_string().contains("too deeply"), "{error}");
}
