//! The files of a chat's push target, and the payloads of notifications. All functions block.
//!
//! The files are beside the store and not in it: a notification service must read the key while the
//! app has the store's lock.
//!
//! A push target tells the cluster where this device's notifications go. This module only stores
//! the request that sets or deletes it. `network/registration.rs` sends that request until the
//! cluster has it.

mod key;
mod payload;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use carillon_proto::v1;
use carillon_proto::v1::set_push_target_request::Transport;
use parking_lot::Mutex;
use prost::Message as _;

use self::key::Key;
pub use self::payload::decrypt_notification;
use crate::error::{Error, Result};
use crate::model::{PushTarget, PushTransport};

/// The key, and then the user's id. The TypeScript SDK writes it, too, for an extension of iOS.
const KEY_FILE: &str = "push-key";
/// The request that sets or deletes the target. A confirmed deletion deletes the file.
const TARGET_FILE: &str = "push-target";
/// The times of the last notifications.
const TIMES_FILE: &str = "push-times";
/// A file that is being written. All writes share it, so they must hold `writing`.
const NEW_FILE: &str = "push-new";
pub(crate) const FILE_NAMES: [&str; 4] = [KEY_FILE, TARGET_FILE, TIMES_FILE, NEW_FILE];

/// Copies of the node's limits, `TOKEN_BYTES_MAX` and `APP_ID_BYTES_MAX`. The request is sent
/// later, so only a check here can fail the app's call.
const ADDRESS_BYTES_MAX: usize = 2_048;
const APP_ID_BYTES_MAX: usize = 255;

#[derive(Debug, Clone)]
pub(crate) struct PushFiles {
    directory: PathBuf,
    user: String,
    device: String,
    /// Each change holds this lock. The store's lock keeps other chats out.
    writing: Arc<Mutex<()>>,
}

impl PushFiles {
    pub(crate) fn new(directory: &Path, user: &str, device: &str) -> Self {
        Self {
            directory: directory.to_owned(),
            user: user.to_owned(),
            device: device.to_owned(),
            writing: Arc::default(),
        }
    }

    pub(crate) fn has_request(&self) -> bool {
        self.directory.join(TARGET_FILE).exists()
    }

    /// Returns the request that makes the cluster's target equal to the chat's.
    pub(crate) fn request(&self) -> Result<Option<v1::SetPushTargetRequest>> {
        let path = self.directory.join(TARGET_FILE);
        let Some(bytes) = read(&path)? else {
            return Ok(None);
        };
        let request = v1::SetPushTargetRequest::decode(bytes.as_slice());
        request
            .map(Some)
            .map_err(|error| Error::file("read", &path, error))
    }

    /// Stores a target. It keeps the key, so that notifications in flight stay readable.
    pub(crate) fn set(&self, target: PushTarget) -> Result<()> {
        let transport = transport(&target)?;
        let _writing = self.writing.lock();
        let path = self.directory.join(KEY_FILE);
        let stored = read(&path)?.unwrap_or_default();
        // A missing or damaged key, or that of another user, is replaced. The key is written before
        // the request, so that the cluster never gets a key that the device lacks.
        let key = match Key::parse(&stored) {
            Some((key, user)) if user == self.user.as_bytes() => key,
            _ => {
                let failed = || Error::file("create", &path, "the system has no random numbers");
                let key = Key::generate().ok_or_else(failed)?;
                self.write(KEY_FILE, &[key.bytes(), self.user.as_bytes()].concat())?;
                key
            }
        };

        let mut request = v1::SetPushTargetRequest {
            device_id: self.device.clone(),
            app_id: target.app_id,
            transport: Some(transport),
            unencrypted: target.unencrypted,
            ..Default::default()
        };
        if !request.unencrypted {
            request.public_key = key.public.clone().into();
            request.auth_secret = key.auth_secret().to_vec().into();
        }
        self.write(TARGET_FILE, &request.encode_to_vec())
    }

    /// Deletes the key, and stores that the cluster must delete the target.
    pub(crate) fn delete(&self) -> Result<()> {
        let _writing = self.writing.lock();
        // Without a stored request, the cluster has no target. One without a transport deletes it.
        if self.has_request() {
            let request = v1::SetPushTargetRequest {
                device_id: self.device.clone(),
                ..Default::default()
            };
            self.write(TARGET_FILE, &request.encode_to_vec())?;
        }
        self.remove(KEY_FILE)?;
        self.remove(TIMES_FILE)
    }

    /// Records that the cluster has deleted the target, unless the chat has a new one.
    pub(crate) fn confirm_deletion(&self) -> Result<()> {
        let _writing = self.writing.lock();
        match self.request()? {
            Some(request) if request.transport.is_none() => self.remove(TARGET_FILE),
            _ => Ok(()),
        }
    }

    /// Replaces a file atomically and durably. Only its owner may read it.
    fn write(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let (new, path) = (self.directory.join(NEW_FILE), self.directory.join(name));
        let write = || -> io::Result<()> {
            let mut options = File::options();
            options.write(true).create(true).truncate(true);
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
            let mut file = options.open(&new)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            fs::rename(&new, &path)?;
            #[cfg(unix)]
            File::open(&self.directory)?.sync_all()?;
            Ok(())
        };
        write().map_err(|error| Error::file("write", &path, error))
    }

    fn remove(&self, name: &str) -> Result<()> {
        let path = self.directory.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::file("delete", &path, error))
            }
            _ => Ok(()),
        }
    }
}

fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::file("read", path, error)),
    }
}

/// Checks a target as far as a device can, and converts it to the contract's form.
fn transport(target: &PushTarget) -> Result<Transport> {
    let invalid = |message: String| Err(Error::new("INVALID_PUSH_TARGET", message));
    let (address, size) = (target.address.clone(), target.address.len());
    if !(1..=ADDRESS_BYTES_MAX).contains(&size) {
        return invalid(format!(
            "the address has {size} bytes; give 1 to {ADDRESS_BYTES_MAX}"
        ));
    }

    let fcm = |address| {
        let address = Some(address);
        Transport::Fcm(v1::Fcm { address })
    };
    let transport = match target.transport {
        PushTransport::Apns | PushTransport::ApnsSandbox => {
            if !address.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                return invalid(
                    "the address is no token of APNs; give its bytes in hexadecimal digits"
                        .to_owned(),
                );
            }
            Transport::Apns(v1::Apns {
                token: address,
                sandbox: target.transport == PushTransport::ApnsSandbox,
            })
        }
        PushTransport::Fcm => fcm(v1::fcm::Address::Fid(address)),
        PushTransport::FcmToken => fcm(v1::fcm::Address::Token(address)),
        PushTransport::WebPush if target.unencrypted => {
            return invalid("Web Push is always encrypted; set unencrypted to false".to_owned());
        }
        PushTransport::WebPush => Transport::WebPushUrl(address),
        PushTransport::Webhook => Transport::WebhookToken(address),
    };

    // Only APNs and FCM need an app id.
    let size_min = usize::from(matches!(transport, Transport::Apns(_) | Transport::Fcm(_)));
    let size = target.app_id.len();
    if !(size_min..=APP_ID_BYTES_MAX).contains(&size) {
        return invalid(format!(
            "the app id has {size} bytes; give the bundle id or the package name"
        ));
    }
    Ok(transport)
}
