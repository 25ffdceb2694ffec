//! Handles the frames that a device receives.

use carillon_proto::v1::{self, server_frame};

use tokio::time::Instant;

use super::{Device, StreamDecision};
use crate::history::{Entry, Event, InboxSeq};
use crate::load::calls;

impl Device {
    pub(super) fn on_frame(&mut self, frame: v1::ServerFrame) -> StreamDecision {
        self.last_frame_at = Instant::now();
        match frame.frame {
            Some(server_frame::Frame::SendAck(sent)) => self.on_sent(&sent),
            Some(server_frame::Frame::MarkReadAck(ack)) => self.on_mark_ack(&ack),
            Some(server_frame::Frame::Error(error))
                if self.marks.contains_key(&error.request_id) =>
            {
                self.on_mark_error(error);
            }
            Some(server_frame::Frame::Error(error)) => self.on_error(error),
            Some(server_frame::Frame::InboxEntry(delivery)) => self.on_delivery(&delivery),
            Some(server_frame::Frame::Resync(resync)) => {
                let (after, to) = (
                    InboxSeq(resync.after_inbox_seq),
                    InboxSeq(resync.to_inbox_seq),
                );
                let stream = self.stream;
                self.record(Event::ResyncReceived { stream, after, to });
                self.streamed = to;
                self.inbox.want(to);
            }
            Some(server_frame::Frame::HeartbeatAck(ack)) => {
                let head = InboxSeq(ack.inbox_head);
                if head > self.streamed {
                    self.anomaly(format!(
                        "the stream reports head {head}, but delivered only {}",
                        self.streamed
                    ));
                    self.inbox.want(head);
                }
            }
            Some(server_frame::Frame::Disconnect(disconnect)) => {
                if !crate::load::stream::asks_to_reconnect(&disconnect) {
                    self.anomaly(format!("disconnected: {disconnect:?}"));
                }
                self.fail_attempts(&format!("disconnected: {}", disconnect.message));
                return StreamDecision::Reconnect;
            }
            Some(
                server_frame::Frame::TimelineMessage(_)
                | server_frame::Frame::TimelineHead(_)
                | server_frame::Frame::WatchAck(_)
                | server_frame::Frame::MessagesUpdated(_)
                | server_frame::Frame::LiveMessage(_)
                | server_frame::Frame::FeedChanged(_)
                | server_frame::Frame::SupportQueueChanged(_)
                | server_frame::Frame::EphemeralEvent(_)
                | server_frame::Frame::RoomMessagesSkipped(_)
                | server_frame::Frame::Presence(_),
            ) => {
                self.anomaly(
                    "a frame for large groups or watchers, but the load has neither".to_owned(),
                );
            }
            Some(server_frame::Frame::Welcome(_)) => {
                self.anomaly("two `Welcome` frames on one stream".to_owned());
            }
            None => self.anomaly("a frame without content".to_owned()),
        }
        StreamDecision::Continue
    }

    pub(super) fn on_delivery(&mut self, delivery: &v1::InboxEntry) {
        let Some((inbox_seq, entry)) = calls::inbox_entry(delivery) else {
            self.anomaly(format!(
                "an inbox entry without content at {}",
                delivery.inbox_seq
            ));
            return;
        };
        self.record(Event::Pushed {
            stream: self.stream,
            inbox_seq,
            entry: entry.clone(),
            unread: delivery.unread,
        });
        self.streamed = inbox_seq;
        self.accept(inbox_seq, entry);
    }

    pub(super) fn accept(&mut self, inbox_seq: InboxSeq, entry: Entry) {
        let entries = self.inbox.accept(inbox_seq, entry).into_iter();
        for entry in entries.filter(|entry| !entry.is_state()) {
            self.delivered_through.insert(entry.conversation, entry.seq);
        }
    }
}
