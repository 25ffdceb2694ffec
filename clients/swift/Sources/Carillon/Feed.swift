import Observation

/// A live window of the user's posts, those of followed users, and the messages of channels, newest
/// item first. It is not stored. It closes when the app releases it.
///
/// Calls that write need a network. Each call returns when `items` shows its effect. Without a
/// connection the window changes later.
@MainActor @Observable
public final class Feed {
    /// The items. All are sent, and have a content.
    public private(set) var items: [TimelineItem] = []
    /// The rest of the view, such as `hasOlder` and `error`.
    public private(set) var state = FeedState(
        hasOlder: false, hasNewer: false, isLoading: true, error: nil)

    private let handle: FeedHandle
    private let updates: FeedUpdates

    init(_ handle: FeedHandle) {
        let updates = handle.updates()
        self.handle = handle
        self.updates = updates
        refresh()
        // The task holds neither `self` nor the handle, so releasing this object closes the view
        // and ends the task.
        Task { [weak self] in
            while await updates.changed() { self?.refresh() }
        }
    }

    /// Adds 50 older items. At `windowItemsMax` the window drops its newest ones.
    public func loadOlder() async throws {
        try await call { try await handle.loadOlder() }
    }

    /// Moves the window to the newest 50 items.
    public func jumpToNewest() async throws {
        try await call { try await handle.jumpToNewest() }
    }

    /// Reads the window again, for changes that the cluster does not report, like reactions.
    public func reload() async throws {
        try await call { try await handle.reload() }
    }

    /// Posts a text, and returns the id of its item.
    @discardableResult
    public func post(_ text: String) async throws -> String {
        try await post(NewMessage(text: text))
    }

    /// Posts a message, and returns the id of its item.
    @discardableResult
    public func post(_ message: NewMessage) async throws -> String {
        try await call { try await handle.post(message: message) }
    }

    /// Reposts the post `seq` of a conversation such as `posts:bob`. Returns the item's id.
    @discardableResult
    public func repost(_ conversation: String, seq: Int64, text: String = "") async throws -> String
    {
        try await call {
            try await handle.repost(conversationId: conversation, seq: seq, text: text)
        }
    }

    /// Follows a user. Returns false if the user must approve the request first.
    @discardableResult
    public func follow(_ user: String) async throws -> Bool {
        try await call { try await handle.follow(user: user) }
    }

    /// Stops following a user, or withdraws the request.
    public func unfollow(_ user: String) async throws {
        try await call { try await handle.unfollow(user: user) }
    }

    /// Stops the updates.
    public func close() {
        handle.closeView()
    }

    /// Makes a call, and shows its effect before it returns.
    private func call<T>(_ body: @MainActor () async throws -> T) async throws -> T {
        defer { refresh() }
        return try await checked(body)
    }

    /// Applies the changes that the Rust SDK has made since the last call. `changed` only waits,
    /// and `take` consumes them. So the task and a call can both refresh, and no change applies
    /// twice.
    private func refresh() {
        guard let update = updates.take() else { return }
        for diff in update.diffs {
            switch diff {
            case .reset(let values): items = values
            case .insert(let index, let value): items.insert(value, at: Int(index))
            case .set(let index, let value): items[Int(index)] = value
            case .remove(let index): items.remove(at: Int(index))
            }
        }
        state = update.state
    }
}
