//! The validation of the calls and frames about notifications. The shared cluster has `[push]`, but
//! no keys.

use anyhow::Result;
use carillon_proto::v1::backend_client::BackendClient;
use carillon_proto::v1::{self, client_frame, set_push_target_request::Transport};
use carillon_tests::push::DeviceKeys;
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::Cast;

fn apns(token: &str) -> Transport {
    Transport::Apns(v1::Apns {
        token: token.to_owned(),
        sandbox: false,
    })
}

fn url(url: &str) -> Transport {
    Transport::WebPushUrl(url.to_owned())
}

#[tokio::test]
async fn unusable_push_target_is_rejected_and_not_stored() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, mut chat, keys) = (cast.id("alice"), cast.chat(1)?, DeviceKeys::new()?);
    let with = |transport| keys.request("phone", transport);
    let changed = |change: fn(&mut v1::SetPushTargetRequest)| {
        let mut request = with(apns("ab"));
        change(&mut request);
        request
    };
    let invalid = [
        ("apns.token", with(apns("xy"))),
        ("fcm", with(Transport::Fcm(v1::Fcm::default()))),
        ("web_push_url", with(url("http://example.com/a"))),
        ("web_push_url", with(url("https://169.254.169.254/a"))),
        (
            "webhook_token",
            with(Transport::WebhookToken("x".repeat(2_049))),
        ),
        ("app_id", changed(|one| one.app_id = "x".repeat(256))),
        (
            "public_key",
            changed(|one| one.public_key = vec![4_u8; 65].into()),
        ),
        ("auth_secret", changed(|one| one.auth_secret.truncate(15))),
        ("unencrypted", changed(|one| one.unencrypted = true)),
        (
            "unencrypted",
            v1::SetPushTargetRequest {
                device_id: "phone".to_owned(),
                transport: Some(url("https://example.com/a")),
                unencrypted: true,
                ..Default::default()
            },
        ),
        ("transport", changed(|one| one.transport = None)),
    ];
    for (field, request) in invalid {
        let outcome = chat.set_push_target(rpc::as_user(&alice, request)).await;
        let status = rpc::assert_rejected(outcome, Code::InvalidArgument, "INVALID_PUSH_TARGET");
        assert_eq!(rpc::error_metadata(&status, "field"), field, "{status:?}");
    }
    let request = rpc::as_user(&alice, changed(|one| one.device_id.clear()));
    let outcome = chat.set_push_target(request).await;
    rpc::assert_rejected(outcome, Code::InvalidArgument, "INVALID_ID");

    let token = Transport::WebhookToken("t".to_owned());
    for transport in [apns("ab"), url("https://example.com/a"), token] {
        let request = rpc::as_user(&alice, with(transport));
        let outcome = chat.set_push_target(request).await;
        rpc::assert_rejected(outcome, Code::FailedPrecondition, "PUSH_NOT_CONFIGURED");
    }
    let deletion = v1::SetPushTargetRequest {
        device_id: "phone".to_owned(),
        ..Default::default()
    };
    chat.set_push_target(rpc::as_user(&alice, deletion)).await?;
    let request = rpc::as_user(&alice, v1::ListDevicesRequest {});
    assert_eq!(chat.list_devices(request).await?.get_ref().devices, []);

    // An answer to the frame would come before that to the heartbeat.
    let (mut phone, welcome) = cast.open(2, &alice, "phone").await?;
    assert!(welcome.features.contains(&"push".to_owned()), "{welcome:?}");
    let activity = client_frame::Frame::Activity(v1::Activity { active: false });
    phone.push(activity).await?;
    let heartbeat = client_frame::Frame::Heartbeat(v1::Heartbeat { nonce: 1 });
    phone.push(heartbeat).await?;
    let answer = phone.expect("an answer", |frame| match frame {
        v1::server_frame::Frame::HeartbeatAck(_) => Some(None),
        v1::server_frame::Frame::Error(error) => Some(Some(error.clone())),
        _ => None,
    });
    assert_eq!(answer.await?, None);
    Ok(())
}

#[tokio::test]
async fn custom_notification_is_checked_against_its_limits() -> Result<()> {
    let cast = Cast::new().await?;
    let alice = cast.id("alice");
    let mut backend = BackendClient::new(rpc::endpoint(cast.address(3))?.connect_lazy());
    let changed = |change: fn(&mut v1::SendNotificationRequest)| {
        let mut request = v1::SendNotificationRequest {
            user_ids: vec![alice.clone(); 100],
            notification_id: "sale".to_owned(),
            title: "x".repeat(256),
            // Each of these has two bytes in JSON.
            text: "\n".repeat(772),
            data: String::new(),
            urgent: false,
        };
        change(&mut request);
        rpc::within(request, rpc::CALL_LIMIT)
    };
    backend.send_notification(changed(|_| {})).await?;
    let long_title = changed(|one| {
        one.text.clear();
        one.title.push('x');
    });
    for (limit, request) in [
        (
            "notified_users_max",
            changed(|one| one.user_ids.push("a".into())),
        ),
        ("notification_bytes_max", changed(|one| one.data.push('x'))),
        ("notification_title_bytes_max", long_title),
    ] {
        let outcome = backend.send_notification(request).await;
        let status = rpc::assert_rejected(outcome, Code::InvalidArgument, "TOO_LARGE");
        assert_eq!(rpc::error_metadata(&status, "limit"), limit);
    }
    for (reason, request) in [
        ("INVALID_REQUEST", changed(|one| one.user_ids.clear())),
        ("INVALID_REQUEST", changed(|one| one.title.clear())),
        ("INVALID_ID", changed(|one| one.notification_id.clear())),
        ("INVALID_ID", changed(|one| one.user_ids[99].push(' '))),
    ] {
        let outcome = backend.send_notification(request).await;
        rpc::assert_rejected(outcome, Code::InvalidArgument, reason);
    }

    let test = |user_id| rpc::within(v1::TestPushTargetsRequest { user_id }, rpc::CALL_LIMIT);
    let tested = backend.test_push_targets(test(alice.clone())).await?;
    assert_eq!(tested.get_ref().devices, []);
    let outcome = backend.test_push_targets(test(String::new())).await;
    rpc::assert_rejected(outcome, Code::InvalidArgument, "INVALID_ID");
    Ok(())
}
