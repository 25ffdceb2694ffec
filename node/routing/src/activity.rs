//! Asks a node which devices are active there. Only the sessions know that: it is not stored.
//!
//! A device is *active* while its app is in front and in use. The worker for notifications asks,
//! because such a device needs none. Every failure counts as not active, so that it causes a
//! needless notification and not a lost one.
//!
//! Has no state.

use carillon_core::{DeviceId, NodeId, TimestampMs, UserId};
use carillon_proto::internal::{GetActivityRequest, GetActivityResponse};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use crate::calls::PeerCalls;
use crate::sessions::Sessions;

/// Maximum number of devices in one call.
const DEVICES_PER_CALL_MAX: usize = 1_000;

impl PeerCalls {
    /// Returns [`Sessions::last_active_frame`] of each device on `node`, which may be this node with
    /// its `sessions`. A node that does not answer before the deadline has no active devices.
    /// The result is in the order of `devices`. `None` means not active. A time is that of the
    /// device's last frame, or 0 if it has sent only its hello.
    pub async fn active_devices(
        &self,
        sessions: &dyn Sessions,
        node: NodeId,
        devices: Vec<(UserId, DeviceId)>,
        deadline: Instant,
    ) -> Vec<Option<TimestampMs>> {
        if node == self.cluster.me() {
            let devices = devices.iter();
            return devices
                .map(|(user, device)| sessions.last_active_frame(user.as_str(), device.as_str()))
                .collect();
        }
        let mut calls = Vec::new();
        for devices in devices.chunks(DEVICES_PER_CALL_MAX) {
            calls.push(self.active_on_peer(node, devices, deadline));
        }
        join_all(calls).await.concat()
    }

    async fn active_on_peer(
        &self,
        node: NodeId,
        devices: &[(UserId, DeviceId)],
        deadline: Instant,
    ) -> Vec<Option<TimestampMs>> {
        let mut active = vec![None; devices.len()];
        let mut request = GetActivityRequest::default();
        for (user, device) in devices {
            request.user_ids.push(user.as_str().to_owned());
            request.device_ids.push(device.as_str().to_owned());
        }

        if !self.cluster.is_up(node) {
            return active;
        }
        let call = async {
            let client = self.client(node).map_err(|error| error.to_string())?;
            let answer = timeout_at(deadline, client.get_activity(request)).await;
            let answer = answer.map_err(|elapsed| elapsed.to_string())?;
            answer.map_err(|error| error.to_string())
        };
        let response = match call.await {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(peer = node.0, %error, "cannot ask a node for its active devices");
                return active;
            }
        };

        // The response has only the active devices, each with its position in the request.
        for (position, at_ms) in response.positions.into_iter().zip(response.frames_at_ms) {
            if let Some(frame_at) = active.get_mut(position as usize) {
                *frame_at = Some(TimestampMs(at_ms));
            }
        }
        active
    }
}

/// Answers the call of another node.
pub fn answer(sessions: &dyn Sessions, request: &GetActivityRequest) -> GetActivityResponse {
    let mut response = GetActivityResponse::default();
    let devices = request.user_ids.iter().zip(&request.device_ids);
    for (position, (user, device)) in (0..).zip(devices) {
        if let Some(frame_at) = sessions.last_active_frame(user, device) {
            response.positions.push(position);
            response.frames_at_ms.push(frame_at.0);
        }
    }
    response
}
