import Foundation

#if os(iOS)
    import UIKit
#endif

extension PushTarget {
    /// Returns the target for a device token of APNs. A development build needs `sandbox`.
    public static func apns(
        deviceToken: Data, appId: String, sandbox: Bool, unencrypted: Bool = false
    ) -> PushTarget {
        let address = deviceToken.map { String(format: "%02x", $0) }.joined()
        return PushTarget(
            transport: sandbox ? .apnsSandbox : .apns, address: address, appId: appId,
            unencrypted: unencrypted)
    }
}

/// Decrypts a payload for the chat in `directory`, without opening its store. Returns nil if the
/// app must show nothing: the payload is outdated, for another user, or of an unknown kind.
///
/// - Throws: `FILE_FAILED` if the key cannot be read, as before the first unlock of a phone.
public func decryptNotification(directory: URL, payload: Data) throws -> PushNotification? {
    do {
        return try decryptPayload(directory: directory.path, payload: payload)
    } catch {
        throw converted(error)
    }
}

/// Like `decryptNotification(directory:payload:)`, for the `userInfo` of a push of APNs.
public func decryptNotification(
    directory: URL, userInfo: [AnyHashable: Any]
) throws -> PushNotification? {
    // A node puts the encrypted payload under this key. Other pushes of the app lack it.
    guard let text = userInfo["carillon"] as? String, let payload = Data(base64Encoded: text) else {
        return nil
    }
    return try decryptNotification(directory: directory, payload: payload)
}

#if os(iOS)
    /// Tells a chat whether the app is active, until the chat is released. Never compiled: the
    /// project has no Mac.
    /// An active device gets no notifications.
    final class Lifecycle {
        private let observers: [NSObjectProtocol]

        @MainActor
        init(_ handle: ChatHandle) {
            // An extension links this package, too, and may not name `UIApplication.shared`.
            let application = UIApplication.value(forKey: "sharedApplication") as? UIApplication
            handle.setActive(isActive: application?.applicationState == .active)
            let changes = [
                UIApplication.didBecomeActiveNotification: true,
                UIApplication.willResignActiveNotification: false,
            ]
            observers = changes.map { name, isActive in
                NotificationCenter.default.addObserver(forName: name, object: nil, queue: nil) {
                    [weak handle] _ in handle?.setActive(isActive: isActive)
                }
            }
        }

        deinit {
            for observer in observers { NotificationCenter.default.removeObserver(observer) }
        }
    }
#endif
