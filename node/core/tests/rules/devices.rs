//! Devices: connections, the limit of concurrent devices, and removal.

use carillon_core::command::{AckCursor, DeleteDevice, UpdateDevice};
use carillon_core::text::Text;
use carillon_core::users::devices::{ConcurrentDevices, DEVICES_MAX, DeviceEvent};
use carillon_core::{read, *};

use crate::rules::chat::{Chat, user};

fn device(id: &str) -> DeviceId {
    DeviceId::copied(id).expect("a valid id")
}

impl Chat {
    fn see(&mut self, id: &str, device_event: DeviceEvent) -> Vec<String> {
        let command = UpdateDevice {
            user: user("al"),
            device: device(id),
            device_event,
        };
        match self.apply(command).side_effect {
            Some(SideEffect::DevicesDisconnected { devices, .. }) => {
                let ids = devices.iter().map(|device| device.as_str().to_owned());
                ids.collect()
            }
            Some(SideEffect::PresenceChanged { .. }) | None => Vec::new(),
            other => panic!("unexpected side effect of a device event: {other:?}"),
        }
    }

    fn comes(
        &mut self,
        id: &str,
        platform: &'static str,
        node: u64,
        concurrent_devices: ConcurrentDevices,
    ) -> Vec<String> {
        let device_event = DeviceEvent::Connected {
            platform: Text::parse(platform).expect("a valid platform"),
            node: NodeId(node),
            concurrent_devices,
            client: Text::default(),
        };
        self.see(id, device_event)
    }

    fn nodes(&self) -> Vec<(String, u64)> {
        let devices = read::devices(&self.view, &user("al")).into_iter();
        devices
            .map(|(id, record)| (id.as_str().to_owned(), record.node.0))
            .collect()
    }
}

#[test]
fn device_is_on_the_node_it_connected_to_last() {
    let mut chat = Chat::new();
    chat.comes("phone", "ios", 1, ConcurrentDevices::Unlimited);
    chat.now.0 += 5;
    chat.comes("phone", "ios", 2, ConcurrentDevices::Unlimited);
    // The first node reports the disconnect late.
    chat.see("phone", DeviceEvent::Disconnected { node: NodeId(1) });
    assert_eq!(chat.nodes(), [("phone".to_owned(), 2)]);
    chat.now.0 += 5;
    chat.see("phone", DeviceEvent::Disconnected { node: NodeId(2) });
    let (_, record) = &read::devices(&chat.view, &user("al"))[0];
    assert_eq!(
        (record.node, record.seen_at.0 - record.first_at.0),
        (NodeId(0), 10)
    );
}

#[test]
fn concurrent_devices_setting_disconnects_other_devices() {
    let mut chat = Chat::new();
    assert!(
        chat.comes("phone", "ios", 1, ConcurrentDevices::Unlimited)
            .is_empty()
    );
    assert!(
        chat.comes("laptop", "web", 1, ConcurrentDevices::OnePerPlatform)
            .is_empty()
    );
    assert_eq!(
        chat.comes("tablet", "ios", 2, ConcurrentDevices::OnePerPlatform),
        ["phone"]
    );
    // The phone is already disconnected, so it is not disconnected again.
    assert_eq!(
        chat.comes("watch", "watchos", 2, ConcurrentDevices::One),
        ["laptop", "tablet"]
    );
}

#[test]
fn removed_device_is_unknown_until_it_connects() {
    let mut chat = Chat::new();
    chat.comes("phone", "ios", 1, ConcurrentDevices::Unlimited);
    let removal = DeleteDevice {
        user: user("al"),
        device: device("phone"),
    };
    let effects = chat.apply(removal);
    assert!(
        matches!(effects.side_effect, Some(SideEffect::DevicesDisconnected { devices, .. }) if devices.len() == 1)
    );
    chat.see("phone", DeviceEvent::StillConnected { node: NodeId(1) });
    assert!(chat.nodes().is_empty());
    chat.comes("phone", "ios", 1, ConcurrentDevices::Unlimited);
    assert_eq!(chat.nodes().len(), 1);
}

#[test]
fn oldest_device_is_removed_above_the_limit() {
    let mut chat = Chat::new();
    for number in 0..=DEVICES_MAX {
        chat.now.0 += 1;
        chat.comes(
            &format!("device{number}"),
            "web",
            1,
            ConcurrentDevices::Unlimited,
        );
    }
    let known = chat.nodes();
    assert_eq!(known.len(), DEVICES_MAX);
    assert!(
        !known.iter().any(|(id, _)| id == "device0"),
        "the oldest device is removed"
    );
}

#[test]
fn removal_deletes_the_cursors_of_all_removed_devices() {
    let mut chat = Chat::new();
    chat.sent("direct:al,bo", "bo", "m1");
    chat.deliver_all("direct:al,bo");
    for id in ["phone", "laptop"] {
        chat.comes(id, "web", 1, ConcurrentDevices::Unlimited);
    }
    let cursor = |chat: &Chat| read::cursor(&chat.view, &user("al"), &device("phone"));
    // The stream of the phone stores its cursor once more after the removal.
    for removed in ["phone", "laptop"] {
        chat.apply(AckCursor {
            user: user("al"),
            device: device("phone"),
            inbox_seq: InboxSeq(1),
        });
        assert_eq!(cursor(&chat), InboxSeq(1));
        chat.apply(DeleteDevice {
            user: user("al"),
            device: device(removed),
        });
        assert_eq!(cursor(&chat), InboxSeq(0));
    }
}
