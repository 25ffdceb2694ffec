//! The words of texts.

use carillon_search_index::{WORD_BYTES_MAX, words};

fn texts(text: &str) -> Vec<String> {
    words(text).into_iter().map(|word| word.text).collect()
}

#[test]
fn text_is_split_into_normalized_words() {
    let rows: &[(&str, &str)] = &[
        ("Hello, World!", "hello world"),
        ("Café cafe\u{301} CAFÉ", "cafe cafe cafe"),
        ("Straße STRASSE ẞ", "strasse strasse ss"),
        (
            "Łódź Øre Æsir İstanbul ılık",
            "lodz ore aesir istanbul ilik",
        ),
        ("Ёлка", "елка"),
        ("Ὀδυσσεύς ΟΔΥΣΣΕΥΣ", "οδυσσευσ οδυσσευσ"),
        ("مُحَمَّد محمد مـحـمـد", "محمد محمد محمد"),
        ("ＡＢＣ１２３", "abc123"),
        ("٣ و ۴", "3 و 4"),
        ("ﬁne", "fine"),
        ("北京大学", "北 京 大 学"),
        ("東京タワー", "東 京 タ ワ ー"),
        ("ﾀﾜｰ", "タ ワ ー"),
        ("abc北京def", "abc 北 京 def"),
        ("don't", "don t"),
        ("ann@example.com", "ann example com"),
        ("https://example.com/a?b=1", "https example com a b 1"),
        ("report_2026-final.PDF", "report 2026 final pdf"),
        ("#release @ann a#b", "release #release ann @ann a b"),
        ("3.14 1,000 12:30", "3 14 1 000 12 30"),
        ("👍🏽 👍", "👍 👍"),
        ("❤️ ok 👨‍👩‍👧", "❤ ok 👨 👩 👧"),
        ("so\u{AD}ft zero\u{200B}width", "soft zerowidth"),
        ("हिन्दी भाषा", "हिन्दी भाषा"),
        ("...", ""),
        ("", ""),
    ];
    for (text, expected) in rows {
        assert_eq!(texts(text).join(" "), *expected, "{text}");
    }
}

#[test]
fn composed_and_decomposed_texts_give_same_words() {
    use icu_normalizer::DecomposingNormalizerBorrowed;
    let decompose = DecomposingNormalizerBorrowed::new_nfd();
    let korean: String = ('가'..='힣').flat_map(|syllable| [syllable, ' ']).collect();
    for text in [&korean, "が ぎ パピ", "Ångström", "й ё", "ক্ষ ড়", "ệ"] {
        assert_eq!(texts(text), texts(&decompose.normalize(text)), "{text}");
    }
    assert_eq!(texts("ｶﾞ"), texts("ガ"));
    assert_eq!(texts("ㅋㅋ"), ["ㅋ", "ㅋ"]);
}

#[test]
fn word_positions_refer_to_original_text() {
    let text = "Ein Cafe\u{301}, 東京 #ｔag!";
    let found = words(text);
    let texts: Vec<_> = found
        .iter()
        .map(|word| &text[word.start..word.end])
        .collect();
    assert_eq!(texts, ["Ein", "Cafe\u{301}", "東", "京", "ｔag", "ｔag"]);
    let positions: Vec<_> = found.iter().map(|word| word.position).collect();
    assert_eq!(positions, [0, 1, 2, 3, 4, 4]);
}

#[test]
fn long_words_are_truncated() {
    let found = texts(&format!("a {} b", "xé".repeat(10_000)));
    assert_eq!(found[1].len(), WORD_BYTES_MAX);
    assert_eq!(found[2], "b");
    assert!(texts(&"e\u{301}".repeat(10_000))[0].len() <= WORD_BYTES_MAX);
}
