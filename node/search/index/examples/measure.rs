//! Measures the index with messages like those of a chat:
//! `measure [messages] [spaced|unspaced] [messages for each commit]`.
//!
//! Words and conversations follow Zipf's law, as in a natural language: the n-th one occurs 1/n
//! times as often as the first.

#![expect(clippy::print_stdout, reason = "the program prints its results")]

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use carillon_search_index::{
    ContentKind, Document, Index, Options, Order, Page, Query, Scope, open,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const WORDS: usize = 100_000;
const SEARCHES: usize = 200;

/// Frequent Chinese words that are in the dictionary.
const CHINESE: [&str; 60] = [
    "的",
    "我",
    "了",
    "你",
    "是",
    "不",
    "在",
    "我们",
    "今天",
    "明天",
    "可以",
    "什么",
    "没有",
    "知道",
    "现在",
    "时候",
    "已经",
    "一起",
    "公司",
    "工作",
    "会议",
    "时间",
    "问题",
    "朋友",
    "老师",
    "学生",
    "大学",
    "中国",
    "北京",
    "上海",
    "电话",
    "手机",
    "吃饭",
    "晚上",
    "早上",
    "下午",
    "星期",
    "周末",
    "家里",
    "孩子",
    "妈妈",
    "喜欢",
    "觉得",
    "需要",
    "准备",
    "开始",
    "完成",
    "项目",
    "客户",
    "文件",
    "发送",
    "收到",
    "谢谢",
    "对不起",
    "没关系",
    "为什么",
    "怎么样",
    "当然",
    "马上",
    "回来",
];

/// Returns an artificial word that follows from its number. Frequent words are short.
fn word(number: usize, is_spaced: bool) -> String {
    if !is_spaced {
        let character = |number: usize| {
            let character = 0x4E00 + u32::try_from(number % 6_000).expect("the number is small");
            char::from_u32(character).expect("Chinese has no gaps")
        };
        let rare = || String::from_iter([character(number), character(number / 7)]);
        return CHINESE
            .get(number)
            .map_or_else(rare, |word| (*word).to_owned());
    }
    let syllables = [
        "a", "ne", "ri", "to", "mo", "se", "ka", "lu", "di", "ber", "sto", "ing",
    ];
    let (mut rest, mut word) = (number + 1, String::new());
    while rest > 0 {
        word.push_str(syllables[rest % syllables.len()]);
        rest /= syllables.len();
    }
    word
}

/// Returns a random number below `count`. The n-th number is 1/n times as likely as the first.
fn zipf(random: &mut StdRng, count: usize) -> usize {
    let part: f64 = random.random();
    ((count as f64).powf(part) - 1.0) as usize
}

fn message(random: &mut StdRng, number: usize, last_seqs: &mut [u64], spaced: bool) -> Document {
    let length = 1 + zipf(random, 40).min(random.random_range(3..40));
    let text: Vec<String> = (0..length)
        .map(|_| word(zipf(random, WORDS), spaced))
        .collect();
    let conversation = zipf(random, last_seqs.len());
    last_seqs[conversation] += 1;
    let mut message = Document {
        slot: u16::try_from(conversation % 4_096).expect("the number is small"),
        conversation: format!("direct:user{conversation},user{}", conversation * 7),
        seq: last_seqs[conversation],
        sender: format!("user{}", conversation * random.random_range(1..=7)),
        sent_at_ms: 1_750_000_000_000 + number as i64 * 200 + random.random_range(0..200),
        text: text.join(if spaced { " " } else { "" }),
        ..Document::default()
    };
    if random.random_bool(0.05) {
        message.has.push(ContentKind::Image);
        message.file_names.push(format!("IMG_{number}.jpg"));
    }
    message
}

/// Returns the total size of the files by extension.
fn bytes(directory: &Path) -> BTreeMap<String, u64> {
    let mut bytes = BTreeMap::new();
    for entry in std::fs::read_dir(directory)
        .expect("an existing directory")
        .flatten()
    {
        let name = entry.file_name().to_string_lossy().into_owned();
        let kind = name.rsplit('.').next().unwrap_or_default().to_owned();
        *bytes.entry(kind).or_default() += entry.metadata().map_or(0, |file| file.len());
    }
    bytes
}

/// Returns the median and the 99th percentile.
fn percentiles(mut times: Vec<Duration>) -> (Duration, Duration) {
    times.sort_unstable();
    (times[times.len() / 2], times[times.len() * 99 / 100])
}

fn fill(
    directory: &Path,
    messages: usize,
    conversations: usize,
    spaced: bool,
    per_commit: usize,
) -> Index {
    let mut random = StdRng::seed_from_u64(1);
    let mut last_seqs = vec![0; conversations];
    let mut opened = open(directory, &Options::default()).expect("a new directory");
    let (mut text_bytes, mut putting, mut commits) = (0, Duration::ZERO, Vec::new());
    for first in (0..messages).step_by(per_commit) {
        let numbers = first..messages.min(first + per_commit);
        let documents: Vec<_> = numbers
            .map(|number| message(&mut random, number, &mut last_seqs, spaced))
            .collect();
        text_bytes += documents
            .iter()
            .map(|document| document.text.len())
            .sum::<usize>();
        let start = Instant::now();
        opened.writer.put(&documents).expect("free disk space");
        opened.writer.commit(b"").expect("free disk space");
        commits.push(start.elapsed());
        putting += start.elapsed();
    }
    let start = Instant::now();
    opened.writer.close().expect("free disk space");
    let merging = start.elapsed();
    drop(opened.index);
    let opened = open(directory, &Options::default()).expect("an intact index");
    assert_eq!(opened.rebuild_reason, None);
    let kinds = bytes(directory);
    let size: u64 = kinds.values().sum();
    let part = |bytes: &u64| *bytes as f64 / messages as f64;
    for (kind, bytes) in kinds.iter().filter(|(_, bytes)| part(bytes) > 0.05) {
        print!("{kind} {:.1}, ", part(bytes));
    }
    let (half, most) = percentiles(commits);
    let rate = messages as f64 / putting.as_secs_f64();
    println!("{rate:.0} messages/s; {per_commit} with a commit take {half:?}, p99 {most:?}");
    println!("merging took {merging:?} after the last one");
    println!(
        "{:.1} bytes for each message, {:.2} for each byte of text ({:.1} in a message)",
        size as f64 / messages as f64,
        size as f64 / text_bytes as f64,
        text_bytes as f64 / messages as f64,
    );
    opened.index
}

/// Kinds of queries.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Frequent,
    Rare,
    FrequentAndRare,
    TwoFrequent,
    Phrase,
    Prefix,
    ImageAndWord,
    Sender,
}

impl Kind {
    fn typed(self, random: &mut StdRng, conversations: usize, spaced: bool) -> String {
        let frequent = word(random.random_range(0..20), spaced);
        let other = word(random.random_range(0..20), spaced);
        let rare = word(random.random_range(2_000..WORDS), spaced);
        match self {
            Kind::Frequent => frequent,
            Kind::Rare => rare,
            Kind::FrequentAndRare => format!("{frequent} {rare}"),
            Kind::TwoFrequent => format!("{frequent} {other}"),
            Kind::Phrase => format!("\"{frequent} {other}\""),
            Kind::Prefix if spaced => format!("{}*", &rare[..2]),
            Kind::Prefix => format!("{frequent}*"),
            Kind::ImageAndWord => format!("has:image {frequent}"),
            Kind::Sender => format!("from:user{}", random.random_range(0..conversations)),
        }
    }
}

/// Runs [`SEARCHES`] queries in this number of conversations (0 for all), and prints how long they
/// take.
fn measure(index: &Index, kind: Kind, scope: (usize, Order), conversations: usize, spaced: bool) {
    let mut random = StdRng::seed_from_u64(2);
    let (count, order) = scope;
    let (mut times, mut hits) = (Vec::new(), 0);
    for _ in 0..SEARCHES {
        let ids: Vec<String> = (0..count)
            .map(|_| zipf(&mut random, conversations))
            .map(|number| format!("direct:user{number},user{}", number * 7))
            .collect();
        let typed = kind.typed(&mut random, conversations, spaced);
        let start = Instant::now();
        let scope = match count {
            0 => Scope::everything(),
            _ => Scope::conversations(ids.iter().map(|id| (id.as_str(), 0))),
        };
        let query = Query::parse(&typed, |_| None).expect("it is right");
        let page = Page {
            order,
            ..Page::default()
        };
        let found = index.search(&query, &scope, &page);
        hits += found.expect("an intact index").total;
        times.push(start.elapsed());
    }
    let (half, most) = percentiles(times);
    let scope = match count {
        0 => format!("all, {order:?}"),
        count => count.to_string(),
    };
    let (kind, hits) = (format!("{kind:?}"), hits / SEARCHES as u64);
    println!("{kind:16} {scope:>14} {hits:>10} {half:>10.1?} {most:>10.1?}");
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    let messages = arguments.next().map_or(1_000_000, |number| {
        number.parse().expect("the first argument is a number")
    });
    let spaced = arguments.next().is_none_or(|kind| kind != "unspaced");
    let per_commit = arguments.next().map_or(5_000, |number| {
        number.parse().expect("the third argument is a number")
    });
    let conversations = messages / 20;
    let directory = tempfile::tempdir().expect("free disk space");
    let index = fill(
        directory.path(),
        messages,
        conversations,
        spaced,
        per_commit,
    );
    println!(
        "{:16} {:>14} {:>10} {:>10} {:>10}",
        "query", "conversations", "hits", "p50", "p99"
    );
    for kind in [
        Kind::Frequent,
        Kind::Rare,
        Kind::FrequentAndRare,
        Kind::TwoFrequent,
        Kind::Phrase,
        Kind::Prefix,
        Kind::ImageAndWord,
        Kind::Sender,
    ] {
        for scope in [
            (1, Order::Newest),
            (2_000, Order::Newest),
            (0, Order::Newest),
            (0, Order::Relevant),
        ] {
            measure(&index, kind, scope, conversations, spaced);
        }
    }
}
