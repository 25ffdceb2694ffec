//! The handle of a conversation list. `carillon_sdk::ConversationList` documents the calls.

use carillon_sdk as sdk;

use crate::error::Result;
use crate::updates::ListUpdates;

#[derive(uniffi::Object)]
pub struct ListHandle(pub(crate) sdk::ConversationList);

#[uniffi::export]
impl ListHandle {
    pub fn updates(&self) -> ListUpdates {
        ListUpdates(self.0.updates().into())
    }

    pub async fn load_more(&self) -> Result<()> {
        Ok(self.0.load_more().await?)
    }

    pub fn close_view(&self) {
        self.0.close();
    }
}
