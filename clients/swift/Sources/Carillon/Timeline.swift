import Foundation
import Observation

extension TimelineItem: Identifiable {}

/// A live window of a conversation, oldest item first. It closes when the app releases it.
///
/// Calls that write return when the outbox has the entry, and `items` shows it. They throw
/// `OUTBOX_FULL` at the limit. Calls that move the window return when it has moved. Without a
/// connection they return at once, and the window moves later.
@MainActor @Observable
public final class Timeline {
    /// The items. Unsent ones are last, in the order in which they were written.
    public private(set) var items: [TimelineItem] = []
    /// The rest of the view, such as `hasOlder` and `typing`.
    public private(set) var state = TimelineState(
        hasOlder: false, hasNewer: false, isLoading: true, typing: [], draft: "", readSeq: 0,
        receipts: [], error: nil)

    private let handle: TimelineHandle
    private let updates: TimelineUpdates

    /// The full id of the conversation.
    public var id: String { handle.id() }

    init(_ handle: TimelineHandle) {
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

    /// Adds 50 older items.
    public func loadOlder() async throws {
        try await call { try await handle.loadOlder() }
    }

    /// Adds 50 newer items.
    public func loadNewer() async throws {
        try await call { try await handle.loadNewer() }
    }

    /// Moves the window to the messages around `seq`.
    public func jump(to seq: Int64) async throws {
        try await call { try await handle.jumpTo(seq: seq) }
    }

    /// Moves the window to the newest messages.
    public func jumpToNewest() async throws {
        try await call { try await handle.jumpToNewest() }
    }

    /// Sends a text, and returns the id of its item.
    @discardableResult
    public func send(_ text: String) async throws -> String {
        try await send(NewMessage(text: text))
    }

    /// Sends a message, and returns the id of its item.
    ///
    /// - Throws: `INVALID_CONTENT` if it is empty, `TOO_LARGE` above 65,536 bytes.
    @discardableResult
    public func send(_ message: NewMessage) async throws -> String {
        try await call { try await handle.send(message: message) }
    }

    /// Like `send`, with a picture. The SDK copies the file without its metadata, and uploads it.
    ///
    /// - Throws: `FILE_FAILED` if the file cannot be copied, `UNSUPPORTED_PICTURE`.
    @discardableResult
    public func sendImage(_ file: NewFile, caption: NewMessage = .init()) async throws -> String {
        try await call { try await handle.sendImage(file: file, caption: caption) }
    }

    /// Like `sendImage`, for any other file.
    @discardableResult
    public func sendFile(_ file: NewFile, caption: NewMessage = .init()) async throws -> String {
        try await call { try await handle.sendFile(file: file, caption: caption) }
    }

    /// Like `sendImage`, with up to 30 files of any type. With `asFiles`, all stay unchanged.
    @discardableResult
    public func sendFiles(
        _ files: [NewFile], caption: NewMessage = .init(), asFiles: Bool = false
    ) async throws -> String {
        try await call {
            try await handle.sendFiles(files: files, caption: caption, asFiles: asFiles)
        }
    }

    /// Like `send`, with copies of up to 100 sent messages of any conversation.
    @discardableResult
    public func forwardMessages(
        _ messages: [TimelineItem], comment: NewMessage = .init()
    ) async throws -> String {
        try await call { try await handle.forwardMessages(items: messages, comment: comment) }
    }

    /// Sends an ephemeral event to the other watchers. Returns false without a connection.
    @discardableResult
    public func sendEvent(_ kind: String, dataJson: String = "null") async throws -> Bool {
        try await call { try await handle.sendEvent(kind: kind, dataJson: dataJson) }
    }

    /// Returns the ephemeral events of other users, until the timeline closes.
    public func events() async throws -> AsyncStream<ChatEvent> {
        let events = try await call { try await handle.events() }
        return AsyncStream<ChatEvent>(unfolding: { await events.nextEvent() })
    }

    /// Replaces the text of a message. Its attachments and mentions stay, its styles do not.
    public func edit(_ seq: Int64, text: String) async throws {
        try await call { try await handle.edit(seq: seq, text: text) }
    }

    /// Replaces the whole content of a message by a `Content` of the contract.
    public func editContent(_ seq: Int64, contentJson: String) async throws {
        try await call { try await handle.editContent(seq: seq, contentJson: contentJson) }
    }

    /// Deletes a message for all members.
    public func delete(_ seq: Int64) async throws {
        try await call { try await handle.delete(seq: seq) }
    }

    /// Adds a reaction of the user to a message.
    public func react(_ seq: Int64, reaction: String) async throws {
        try await call { try await handle.react(seq: seq, reaction: reaction) }
    }

    /// Deletes a reaction of the user.
    public func unreact(_ seq: Int64, reaction: String) async throws {
        try await call { try await handle.unreact(seq: seq, reaction: reaction) }
    }

    /// Marks the conversation as read through the newest item of the window.
    public func markRead() async throws {
        try await call { try await handle.markRead() }
    }

    /// Stores the draft: up to 4,096 bytes for all devices, else here. No text deletes it.
    public func setDraft(_ text: String) async throws {
        try await call { try await handle.setDraft(text: text) }
    }

    /// Tells the other members that the user types, or has stopped. Call it for each key.
    public func setTyping(_ isTyping: Bool = true) async throws {
        try await call { try await handle.setTyping(isTyping: isTyping) }
    }

    /// Asks the sender of a partial item to stop writing. Does nothing for other items.
    public func stop(_ itemId: String) async throws {
        try await call { try await handle.stop(itemId: itemId) }
    }

    /// Sends a rejected item again.
    public func retry(_ itemId: String) async throws {
        try await call { try await handle.retry(itemId: itemId) }
    }

    /// Removes an unsent item.
    ///
    /// - Throws: `ITEM_NOT_FOUND` if it is not in the outbox, `ALREADY_SENDING` during an attempt.
    public func discard(_ itemId: String) async throws {
        try await call { try await handle.discard(itemId: itemId) }
    }

    /// Stops the updates. The outbox continues.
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
