//! `SetPushTarget`: where the notifications of a device go.
//!
//! A *push target* has a *transport* (APNs, FCM, Web Push or a webhook), the device's token there,
//! and keys to encrypt notifications. A device has at most one.

use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Access;
use carillon_core::DeviceId;
use carillon_core::command::{ChangePushTarget, SetPushTarget};
use carillon_core::notifications::push::PushTargetChange;
use carillon_ports::security::{credential_of, denied};
use carillon_proto::v1;
use carillon_push::TargetError;

use crate::admission::work::{self, PUSH_TARGET_PRICE};
use crate::unary::Call;

impl Call {
    pub(super) async fn set_push_target(
        self,
        request: v1::SetPushTargetRequest,
    ) -> Result<v1::SetPushTargetResponse, Failure> {
        // A token may be bound to one device, and must not change the target of another one.
        let (user, device) = (self.user.clone(), DeviceId::copied(&request.device_id)?);
        self.caller
            .may_chat_as(user.as_str(), Some(device.as_str()), Access::Write)
            .map_err(|why| denied(&why))?;

        // A request without a transport deletes the target. That needs no `[push]`: the operator
        // may have removed the section since the registration.
        let destination = match request.transport {
            Some(_) => {
                let providers = self.gateway.providers()?;
                providers.validate(&request).map_err(target_failure)?
            }
            // With keys, the caller has probably omitted the transport by mistake. Do not delete
            // then.
            None if request.public_key.is_empty()
                && request.auth_secret.is_empty()
                && !request.unencrypted =>
            {
                None
            }
            None => {
                return Err(target_failure(TargetError::Invalid {
                    field: "transport",
                    problem: "is missing; set apns, fcm, web_push_url or webhook_token, or omit \
                              public_key, auth_secret and unencrypted to delete the target",
                }));
            }
        };

        if let Some(destination) = destination {
            // A new target costs up to five commands. This charges the user's budget of work first,
            // and rejects a user who is too far in debt.
            work::prepay(PUSH_TARGET_PRICE)?;
            let command = SetPushTarget {
                user,
                device,
                destination,
                // The target acts after the call, so it records which token or key has set it.
                credential: credential_of(&self.caller),
            };
            // The router also deletes all other targets of the tenant with this token. So a device
            // gets no notifications for its previous user.
            let router = &self.gateway.router;
            let tenant = self.gateway.limits.tenancy.index_of(command.user.as_str());
            router
                .set_push_target(&command, tenant, self.deadline)
                .await??;
        } else {
            let command = ChangePushTarget {
                user,
                device,
                change: PushTargetChange::Delete,
            };
            self.execute(&command).await?;
        }
        Ok(v1::SetPushTargetResponse {})
    }
}

fn target_failure(error: TargetError) -> Failure {
    let message = error.to_string();
    match error {
        TargetError::Invalid { field, .. } => {
            Failure::new(Reason::InvalidPushTarget, message).with("field", field)
        }
        TargetError::NotConfigured(_) => Failure::new(Reason::PushNotConfigured, message),
    }
}
