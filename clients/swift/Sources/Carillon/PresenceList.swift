import Observation

/// A live view of who is online. It closes when the app releases it.
@MainActor @Observable
public final class PresenceList {
    /// The users in the given order. A user appears once the cluster has reported them.
    public private(set) var users: [Presence] = []

    private let handle: PresenceHandle

    init(_ handle: PresenceHandle) {
        self.handle = handle
        refresh()
        Task { [weak self] in
            while await handle.changed() { self?.refresh() }
        }
    }

    // The task above holds the handle until the view closes.
    deinit {
        handle.closeView()
    }

    /// Stops the updates.
    public func close() {
        handle.closeView()
    }

    /// Takes the whole list from the Rust SDK if it has changed. `changed` only waits for that.
    private func refresh() {
        if let new = handle.take() { users = new }
    }
}
