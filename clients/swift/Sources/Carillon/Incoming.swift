/// The messages of other users, from `Chat.incoming`. It ends when its task is cancelled.
public struct Incoming: AsyncSequence, AsyncIteratorProtocol, Sendable {
    public typealias Element = IncomingMessage

    let handle: IncomingHandle

    public func makeAsyncIterator() -> Incoming { self }

    public func next() async throws -> IncomingMessage? {
        let handle = self.handle
        do {
            // A cancellation does not reach the Rust library, so `stop` must end the waiting call.
            let next = try await withTaskCancellationHandler {
                try await handle.nextMessage()
            } onCancel: {
                handle.stop()
            }
            return next.map { IncomingMessage($0) }
        } catch {
            throw converted(error)
        }
    }
}

/// A message of another user. It comes again after a restart, until it is acknowledged.
public struct IncomingMessage: Sendable {
    /// The full id of the conversation.
    public let conversationId: String
    /// The message. It does not change with later edits.
    public let message: TimelineItem

    private let handle: IncomingMessageHandle

    init(_ handle: IncomingMessageHandle) {
        self.handle = handle
        conversationId = handle.conversationId()
        message = handle.item()
    }

    /// Records on disk that the program has handled the message. It does not mark it as read.
    public func ack() async throws {
        do {
            try await handle.ack()
        } catch {
            throw converted(error)
        }
    }
}
