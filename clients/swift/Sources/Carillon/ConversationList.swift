import Observation

extension ConversationRow: Identifiable {}

/// A live window of the user's conversations: pinned ones first, then the most recently active
/// ones. It closes when the app releases it.
@MainActor @Observable
public final class ConversationList {
    /// The rows; 50 at first.
    public private(set) var rows: [ConversationRow] = []
    /// The total of unread messages, and whether there are more rows.
    public private(set) var state = ListState(unreadTotal: 0, hasMore: false)

    private let handle: ListHandle
    private let updates: ListUpdates

    init(_ handle: ListHandle) {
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

    /// Adds 50 rows to the window.
    public func loadMore() async throws {
        try await checked { try await handle.loadMore() }
        refresh()
    }

    /// Stops the updates.
    public func close() {
        handle.closeView()
    }

    /// Applies the changes that the Rust SDK has made since the last call. `changed` only waits,
    /// and `take` consumes them. So the task and a call can both refresh, and no change applies
    /// twice.
    private func refresh() {
        guard let update = updates.take() else { return }
        for diff in update.diffs {
            switch diff {
            case .reset(let values): rows = values
            case .insert(let index, let value): rows.insert(value, at: Int(index))
            case .set(let index, let value): rows[Int(index)] = value
            case .remove(let index): rows.remove(at: Int(index))
            }
        }
        state = update.state
    }
}
