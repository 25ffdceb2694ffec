//! A user's settings, and their effect on receipts, presence and the badge.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::v1::{self, NotificationLevel, client_frame::Frame, ephemeral_event::Kind};
use carillon_tests::rpc;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::fixtures::{Cast, mentioning, state};
use crate::frames::{Watcher, next_presence, watch};

/// Time limit until a node has stored the cursor of a device.
const STORED_LIMIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn level(level: NotificationLevel) -> v1::NotificationSetting {
    v1::NotificationSetting {
        level: level.into(),
        until_ms: 0,
    }
}

impl Cast {
    async fn settings(&self, user: &str) -> Result<v1::UserSettings> {
        let request = rpc::as_user(user, v1::GetSettingsRequest {});
        let answer = self.chat(3)?.get_settings(request).await?;
        answer.into_inner().settings.context("no settings")
    }

    /// Updates the settings that `change` sets.
    pub async fn set(
        &self,
        user: &str,
        change: impl FnOnce(&mut v1::UserSettings),
    ) -> Result<v1::UserSettings, Status> {
        let mut update = v1::UserSettings::default();
        change(&mut update);
        let request = v1::UpdateSettingsRequest {
            update: Some(update),
        };
        let mut chat = self.chat(1).expect("an address");
        let answer = chat.update_settings(rpc::as_user(user, request)).await?;
        Ok(answer.into_inner().settings.unwrap_or_default())
    }

    /// Chooses the notifications of one conversation.
    pub async fn choose(
        &self,
        user: &str,
        of: &str,
        setting: v1::NotificationSetting,
    ) -> Result<()> {
        let request = v1::UpdateConversationStateRequest {
            conversation_id: of.to_owned(),
            notifications: Some(setting),
            ..Default::default()
        };
        let request = rpc::as_user(user, request);
        self.chat(2)?.update_conversation_state(request).await?;
        Ok(())
    }

    /// Returns `read_seq` and `delivered_seq` of the only other member.
    pub async fn receipt(&self, user: &str, of: &str) -> Result<(u64, u64)> {
        let request = v1::ListReceiptsRequest {
            conversation_id: of.to_owned(),
            ..Default::default()
        };
        let answer = self
            .chat(2)?
            .list_receipts(rpc::as_user(user, request))
            .await?;
        let receipt = answer.into_inner().receipts.pop().context("no receipt")?;
        Ok((receipt.read_seq, receipt.delivered_seq))
    }
}

#[tokio::test]
async fn settings_change_only_in_named_fields() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let defaults = cast.settings(&alice).await?;
    assert_eq!(
        (defaults.read_receipts, defaults.presence),
        (Some(true), Some(true))
    );
    assert_eq!((defaults.notifications, defaults.quiet_hours), (None, None));

    let night = v1::QuietHours {
        from_minute: 1_320,
        to_minute: 420,
    };
    let first = cast.set(&alice, |update| {
        update.quiet_hours = Some(night);
        update.time_zone = Some("Europe/Berlin".to_owned());
    });
    first.await?;
    let second = cast
        .set(&alice, |update| update.presence = Some(false))
        .await?;
    let expected = v1::UserSettings {
        presence: Some(false),
        quiet_hours: Some(night),
        time_zone: Some("Europe/Berlin".to_owned()),
        ..defaults.clone()
    };
    assert_eq!(second, expected);

    let zone = cast.set(&alice, |update| {
        update.time_zone = Some("Mars/Olympus".to_owned())
    });
    rpc::assert_rejected(zone.await, Code::InvalidArgument, "INVALID_TIME_ZONE");
    let late = v1::QuietHours {
        to_minute: 1_440,
        ..night
    };
    let hours = cast.set(&alice, |update| update.quiet_hours = Some(late));
    rpc::assert_rejected(hours.await, Code::InvalidArgument, "INVALID_REQUEST");
    let unknown = v1::NotificationSetting {
        level: 9,
        until_ms: 0,
    };
    let unknown = cast.set(&alice, |update| update.notifications = Some(unknown));
    rpc::assert_rejected(unknown.await, Code::InvalidArgument, "INVALID_REQUEST");
    assert_eq!(cast.settings(&alice).await?, expected);
    assert_eq!(cast.settings(&bob).await?, defaults);
    Ok(())
}

#[tokio::test]
async fn private_read_moves_own_position_without_receipt() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let group = cast.group("team", &alice, &[&bob]).await?;
    cast.say_many(&alice, &group, 4).await?;
    cast.delivered(&bob, &group, 5).await?;
    let mut alices = Watcher::open(&cast, 2, &alice, &group).await?;
    cast.read(&bob, &group, 2, false).await?;
    assert_eq!(alices.event().await?, (bob.clone(), Kind::ReadSeq(2)));

    for (seq, private, receipts) in [(3, true, true), (4, false, false)] {
        cast.set(&bob, |update| update.read_receipts = Some(receipts))
            .await?;
        cast.read(&bob, &group, seq, private).await?;
        let row = cast.row(&bob, &group).await?;
        assert_eq!(
            (state(&row).read_seq, u64::from(state(&row).unread)),
            (seq, 5 - seq)
        );
        assert_eq!(cast.receipt(&alice, &group).await?, (2, 0));
    }
    cast.set(&bob, |update| update.read_receipts = Some(true))
        .await?;
    cast.read(&bob, &group, 5, false).await?;
    assert_eq!(alices.event().await?, (bob.clone(), Kind::ReadSeq(5)));
    assert_eq!(cast.receipt(&alice, &group).await?, (5, 0));
    Ok(())
}

#[tokio::test]
async fn sender_of_direct_message_learns_its_delivery() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let mut alices = Watcher::open(&cast, 2, &alice, &direct).await?;
    // `Sync` usually waits when the message arrives. That must not cause a second event.
    tokio::try_join!(
        cast.inbox(&bob, 1),
        cast.say(&alice, &direct, "m1", "by Sync")
    )?;
    assert_eq!(alices.event().await?, (bob.clone(), Kind::DeliveredSeq(1)));
    let (mut phone, _) = cast.open(3, &bob, "phone").await?;
    cast.say(&alice, &direct, "m2", "by stream").await?;
    let inbox_seq = phone.delivery().await?.inbox_seq;
    assert_eq!(alices.event().await?, (bob.clone(), Kind::DeliveredSeq(2)));

    // The receipt follows the cursor that a device has confirmed.
    assert_eq!(cast.receipt(&alice, &direct).await?, (0, 0));
    cast.read(&bob, &direct, 1, false).await?;
    assert_eq!(cast.receipt(&alice, &direct).await?, (1, 1));
    cast.say(&alice, &direct, "m3", "not confirmed").await?;
    phone
        .push(Frame::CursorAck(v1::CursorAck { inbox_seq }))
        .await?;
    let deadline = Instant::now() + STORED_LIMIT;
    loop {
        let receipt = cast.receipt(&alice, &direct).await?;
        if receipt == (1, 2) {
            return Ok(());
        }
        assert_eq!(receipt, (1, 1));
        ensure!(Instant::now() < deadline, "the cursor was not stored");
        sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
async fn user_without_presence_appears_offline() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let (mut alices, _) = cast.open(1, &alice, "phone").await?;
    watch(&mut alices, &[], &[&bob]).await?;
    assert!(!next_presence(&mut alices, &bob).await?.online);
    let (_bobs, _) = cast.open(2, &bob, "phone").await?;
    assert!(next_presence(&mut alices, &bob).await?.online);
    for shown in [false, true] {
        cast.set(&bob, |update| update.presence = Some(shown))
            .await?;
        let request = v1::GetPresenceRequest {
            user_ids: vec![bob.clone()],
        };
        let asked = cast
            .chat(3)?
            .get_presence(rpc::as_user(&alice, request))
            .await?;
        let asked = asked.into_inner().presences.pop().context("no presence")?;
        for seen in [asked, next_presence(&mut alices, &bob).await?] {
            assert_eq!((seen.online, seen.last_seen_ms > 0), (shown, shown));
            assert_eq!(seen.platforms.is_empty(), !shown);
        }
    }
    Ok(())
}

#[tokio::test]
async fn badge_counts_messages_by_notification_level() -> Result<()> {
    use NotificationLevel::{All, Mentions, Unspecified};
    const NONE: NotificationLevel = NotificationLevel::None;
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let large = cast.large_group(&alice, &[&bob, &cast.id("carol")]).await?;
    let channel = cast.channel("news", &alice).await?;
    cast.join(&bob, &channel).await?;
    // Each has one mention, among 2, 4 and 8 unread messages.
    for (conversation, others) in [(&direct, 1), (&large, 3), (&channel, 7)] {
        cast.say_many(&alice, conversation, others).await?;
        cast.post(&alice, conversation, "m", mentioning(&bob))
            .await?;
        cast.delivered(&bob, conversation, 2).await?;
    }
    let badge = async || {
        let list = cast.rows(&bob).await?;
        assert_eq!(list.unread_total, 14);
        anyhow::Ok(list.badge)
    };
    assert_eq!(badge().await?, 2 + 1 + 8);

    // The user's setting lowers the defaults, and never raises them.
    for (setting, expected) in [(All, 2 + 1 + 8), (Mentions, 3), (NONE, 0)] {
        cast.set(&bob, |update| update.notifications = Some(level(setting)))
            .await?;
        assert_eq!(badge().await?, expected, "{setting:?}");
    }
    // The choice for a conversation overrides both.
    cast.choose(&bob, &large, level(All)).await?;
    cast.choose(&bob, &direct, level(Mentions)).await?;
    assert_eq!(badge().await?, 1 + 4);
    cast.set(&bob, |update| {
        update.notifications = Some(level(Unspecified))
    })
    .await?;
    assert_eq!(badge().await?, 1 + 4 + 8);
    cast.choose(&bob, &channel, level(NONE)).await?;
    assert_eq!(badge().await?, 1 + 4);

    // A choice that is removed, or has ended, no longer counts.
    cast.choose(&bob, &large, level(Unspecified)).await?;
    let ended = v1::NotificationSetting {
        until_ms: 1,
        ..level(NONE)
    };
    cast.choose(&bob, &direct, ended).await?;
    assert_eq!(badge().await?, 2 + 1);
    Ok(())
}
