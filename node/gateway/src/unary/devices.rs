//! `ListDevices`, `DeleteDevice` and `GetPresence`: devices and online state of users.

use carillon_api::error::Failure;
use carillon_api::limits::PRESENCE_USERS_MAX;
use carillon_core::command::DeleteDevice;
use carillon_core::{DeviceId, UserId};
use carillon_proto::v1;

use crate::live::presence::presence;
use crate::unary::Call;

impl Call {
    pub(super) async fn list_devices(
        self,
        _request: v1::ListDevicesRequest,
    ) -> Result<v1::ListDevicesResponse, Failure> {
        // The same lookup as in `get_presence`, with the caller as both the reader and the only
        // user.
        let (user, gateway) = (&self.user, &self.gateway);
        let own = gateway
            .live
            .devices(user, std::slice::from_ref(user), self.deadline);
        let own = own.await?;
        let devices = own.into_iter().flat_map(|user| user.devices);
        Ok(v1::ListDevicesResponse {
            devices: devices.map(|(device, _)| device).collect(),
        })
    }

    pub(super) async fn delete_device(
        self,
        request: v1::DeleteDeviceRequest,
    ) -> Result<v1::DeleteDeviceResponse, Failure> {
        let device = DeviceId::parse(request.device_id)?;
        let command = DeleteDevice {
            user: self.user.clone(),
            device,
        };
        // The command also closes the device's stream.
        self.execute(&command).await?;
        Ok(v1::DeleteDeviceResponse {})
    }

    pub(super) async fn get_presence(
        self,
        request: v1::GetPresenceRequest,
    ) -> Result<v1::GetPresenceResponse, Failure> {
        Failure::check_list(
            "user_ids",
            request.user_ids.len(),
            "presence_users_max",
            PRESENCE_USERS_MAX,
        )?;
        let users = request.user_ids.iter();
        let users: Vec<UserId> = users
            .map(|id| UserId::copied(id))
            .collect::<Result<_, _>>()?;
        // The users' shards return only what the caller may see, in the order of the request.
        let known = self.gateway.live.devices(&self.user, &users, self.deadline);
        let presences = known.await?.into_iter().map(presence);
        Ok(v1::GetPresenceResponse {
            presences: presences.collect(),
        })
    }
}
