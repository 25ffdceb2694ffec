//! The queue of incoming messages, while calls are lost, the inbox is skipped and the app dies.

use rand::RngExt;

use super::{Run, STEPS};
use crate::engine::NextIncoming;

const SEEDS: u64 = 10;

impl Run {
    /// Returns the queue's position and the `seq` of its first message.
    fn first_incoming(&mut self) -> Option<(u64, u64)> {
        let next = self.device().turn(|engine| engine.next_incoming(0));
        match next.expect("read") {
            NextIncoming::Message { position, item } => {
                assert_eq!(item.sender.id, "bob");
                Some((position, item.message.seq))
            }
            NextIncoming::Wait { .. } => None,
        }
    }

    fn ack_first_incoming(&mut self) -> Option<u64> {
        let (position, seq) = self.first_incoming()?;
        assert_eq!(self.first_incoming(), Some((position, seq)), "it stays");
        let acked = self.device().turn(|engine| engine.ack_incoming(position));
        acked.expect("stored");
        Some(seq)
    }
}

#[test]
fn each_incoming_message_is_acknowledged_once_and_in_order() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let directory = tempfile::tempdir().expect("a directory");
        let mut run = Run::new(seed, directory.path());
        assert_eq!(run.first_incoming(), None);
        let mut acked = Vec::new();
        for _ in 0..STEPS {
            run.step();
            if run.random.random_bool(0.05) {
                acked.extend(run.ack_first_incoming());
            }
        }
        run.settle();
        acked.extend(std::iter::from_fn(|| run.ack_first_incoming()));
        assert!(acked.is_sorted_by(|one, next| one < next), "{acked:?}");
        for message in run.cluster.visible() {
            assert!(
                message.sender_id != "bob" || acked.contains(&message.seq),
                "{} is not in {acked:?}",
                message.seq
            );
        }
    }
}
