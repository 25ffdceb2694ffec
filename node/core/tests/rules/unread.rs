//! Unread counts in an inbox that is too long to count single entries.

use carillon_core::command::Deliver;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, read_through, user};

#[test]
fn unread_count_is_exact_and_fast_in_a_long_inbox() {
    const ENTRIES: u64 = 20_000;
    /// The row, 5 links over 4,096 entries, 64 links over 64 entries, and 64 single entries.
    const READS_MAX: usize = 140;
    let mut chat = Chat::new();
    let (al, to) = (user("al"), conversation("team"));
    // Every fifth entry is by al, every seventh is a system message. Another conversation has
    // entries in between.
    let sender = |seq: u64| {
        if seq.is_multiple_of(5) {
            user("al")
        } else {
            user("bo")
        }
    };
    let countable = |seq: u64| !seq.is_multiple_of(7);
    for seq in 1..=ENTRIES {
        for (conversation, seq) in [(to.clone(), seq), (conversation("noise"), seq)] {
            chat.apply(Deliver {
                conversation,
                seq: Seq(seq),
                at: chat.now,
                sender: sender(seq),
                countable: countable(seq),
                delivery_info: Default::default(),
                users: vec![al.clone()],
                leaving: Vec::new(),
            });
        }
    }
    let literal = |read: u64| {
        let after = (read + 1..=ENTRIES).filter(|seq| countable(*seq) && sender(*seq) != al);
        after.count() as u32
    };
    let row = read::row(&chat.view, &al, &to).expect("the row exists");
    assert_eq!(row.unread, literal(0));
    let last = ENTRIES - 1;
    for read in [
        1, 2, 63, 64, 65, 4095, 4096, 4097, 9_999, 16_384, 19_900, last, ENTRIES,
    ] {
        let (effects, cost) = chat.apply_counted(read_through("team", "al", read, None));
        let Reply::ConversationState(state) = &effects.reply else {
            panic!("unexpected reply to a read position: {effects:?}");
        };
        let now = (state.row.read_seq, state.row.unread);
        assert_eq!(now, (Seq(read), literal(read)));
        assert!(
            cost.reads <= READS_MAX,
            "{} reads for read position {read}",
            cost.reads
        );
    }
    let back = chat.read("team", "al", 5, None);
    assert_eq!(back, Ok((ENTRIES, 0)));
}
