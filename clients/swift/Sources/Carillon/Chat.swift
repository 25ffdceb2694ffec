import Foundation
import Observation

/// One user's chat on one device. It stays open until `close`, or until the app has released it and
/// all its views. Calls that fail throw a `ChatError`.
@MainActor @Observable
public final class Chat {
    /// The status of the connection.
    public private(set) var status = Status(state: .connecting, error: nil)

    /// The chat of the Rust SDK, through generated bindings. It has all state and logic.
    private let handle: ChatHandle
    private let updates: StatusUpdates
    #if os(iOS)
        private let lifecycle: Lifecycle
    #endif

    /// The user's id.
    public var user: String { handle.user() }
    /// The device's id, which is generated once and stored.
    public var device: String { handle.device() }
    /// Whether the cluster has the push target.
    public var pushStatus: PushStatus { handle.pushStatus() }

    /// Opens the store, and starts to connect in the background. Blocks while it opens the
    /// database, but needs no network.
    ///
    /// - Parameters:
    ///   - endpoints: The gRPC ports of some nodes. `host:port` uses TLS; `http://host:port` is for
    ///     development mode.
    ///   - user: The user's id.
    ///   - directory: The directory for the database and the files, which is created. It belongs to
    ///     one user, and to one open chat at a time. It is excluded from backups: a restored copy
    ///     would have the id of another device.
    ///   - caPem: The CAs of the cluster's certificate. Required on iOS, where the library cannot
    ///     read those of the system.
    ///   - app: The application and its version in the user's list of devices.
    ///   - zone: The zone whose nodes the chat prefers. Default: the nearest zones.
    ///   - limits: The limits of memory and disk.
    ///   - token: Returns the user's token. The chat calls it before it connects, and again when
    ///     the cluster rejects the token. Development mode needs none. Capture the owner of the
    ///     chat weakly, or it is never released.
    /// - Throws: `INVALID_ARGUMENT`, `STORE_LOCKED`, `STORE_TOO_NEW`, `STORE_FAILED`.
    public init(
        endpoints: [String],
        user: String,
        directory: URL,
        caPem: String? = nil,
        app: String = "",
        zone: String = "",
        limits: Limits = Limits(),
        token: (@Sendable () async throws -> String)? = nil
    ) throws {
        #if os(iOS)
            let platform = "ios"
        #else
            let platform = "macos"
        #endif
        let options = ChatOptions(
            endpoints: endpoints, user: user, directory: directory.path, hasToken: token != nil,
            caPem: caPem, platform: platform, app: app, zone: zone, limits: limits)
        let handle: ChatHandle
        do {
            handle = try ChatHandle(options: options)
        } catch {
            throw converted(error)
        }

        // A restored copy of the store would have the id of another device.
        var directory = directory
        var values = URLResourceValues()
        values.isExcludedFromBackup = true
        try directory.setResourceValues(values)

        let updates = handle.statusUpdates()
        self.handle = handle
        self.updates = updates
        #if os(iOS)
            lifecycle = Lifecycle(handle)
        #endif

        refresh()
        // `changed` only waits, and `refresh` takes the status. The task ends when the chat closes.
        Task { [weak self] in
            while await updates.changed() { self?.refresh() }
        }
        if let token {
            // The task must not hold the handle, which keeps the store locked.
            let requests = handle.tokenRequests()
            Task { await Chat.serveTokens(requests, token) }
        }
    }

    /// Opens the list of conversations, with its first rows from the store.
    public func conversations(archived: Bool = false) async throws -> ConversationList {
        ConversationList(try await checked { try await handle.conversations(archived: archived) })
    }

    /// Opens a conversation at its newest messages, or at those around a `seq`. `@bob` is the
    /// direct conversation with bob.
    public func timeline(_ conversation: String, around: Int64? = nil) async throws -> Timeline {
        Timeline(try await checked { try await handle.timeline(id: conversation, around: around) })
    }

    /// Opens the user's feed. It is empty until the cluster has answered.
    public func feed() async throws -> Feed {
        Feed(try await checked { try await handle.feed() })
    }

    /// Opens a view of who is online. All such views together have at most 200 users.
    public func presence(_ users: [String]) async throws -> PresenceList {
        PresenceList(try await checked { try await handle.presence(users: users) })
    }

    /// Searches the messages of all conversations in the cluster.
    public func search(_ query: String, pageToken: String = "") async throws -> SearchPage {
        try await checked { try await handle.search(query: query, pageToken: pageToken) }
    }

    /// Searches the posts that the user may read, for example for `#tag`.
    public func searchPosts(_ query: String, pageToken: String = "") async throws -> SearchPage {
        try await checked { try await handle.searchPosts(query: query, pageToken: pageToken) }
    }

    /// Returns the file with an address `media:…`, from the file cache or the cluster. The cache
    /// may delete the file later, so open or copy it at once.
    public func download(_ url: String) async throws -> URL {
        URL(fileURLWithPath: try await checked { try await handle.download(url: url) })
    }

    /// Like `download`, and copies the file into `directory` under a safe form of its name.
    public func saveFile(_ media: Media, in directory: URL) async throws -> URL {
        let path = try await checked {
            try await handle.saveFile(url: media.url, name: media.name, directory: directory.path)
        }
        return URL(fileURLWithPath: path)
    }

    /// Reports messages, a user or a conversation to the moderators. It needs a network.
    public func report(_ report: NewReport) async throws {
        try await checked { try await handle.report(report: report) }
    }

    /// Runs calls about members, invitations, contacts, pins, scheduled messages, devices and
    /// permissions. They need a network.
    @discardableResult
    public func messenger<T>(_ calls: @MainActor (Messenger) async throws -> T) async throws -> T {
        do {
            return try await calls(handle.messenger())
        } catch {
            throw converted(error)
        }
    }

    /// Makes any unary call of the contract, such as `CreateConversation`, without the outbox. The
    /// request and the response are in the JSON of the web port.
    public func call(_ method: String, requestJson: String = "{}") async throws -> String {
        try await checked { try await handle.call(method: method, requestJson: requestJson) }
    }

    /// Returns the messages of other users in all conversations, until the chat closes. It includes
    /// those that arrived while the program was down, and starts with those that are not
    /// acknowledged. The first iteration of a store starts at the unread messages. With 1,000
    /// unacknowledged messages, further ones wait in the cluster.
    public func incoming() -> Incoming {
        Incoming(handle: handle.incoming())
    }

    /// Counts what the outbox has in all conversations.
    public func unsent() async throws -> Unsent {
        try await checked { try await handle.unsent() }
    }

    /// Waits until the cluster has stored or rejected each entry of the outbox. The result counts
    /// the rejected messages.
    ///
    /// - Throws: `UNSENT` with the cause, after `timeout` seconds or if the chat is suspended.
    @discardableResult
    public func flush(timeout: TimeInterval = 10) async throws -> Unsent {
        try await checked { try await handle.flush(timeoutS: timeout) }
    }

    /// Sets where this device's notifications go. The chat retries until the cluster has it.
    ///
    /// - Throws: `INVALID_PUSH_TARGET`, `PUSH_NOT_CONFIGURED`.
    public func setPushTarget(_ target: PushTarget) async throws {
        try await checked { try await handle.setPushTarget(target: target) }
    }

    /// Deletes the push target and its key, also offline.
    public func deletePushTarget() async throws {
        try await checked { try await handle.deletePushTarget() }
    }

    /// Says whether the user is using the app. An active device gets no notifications. On iOS the
    /// chat follows the state of the app.
    public func setActive(_ isActive: Bool) {
        handle.setActive(isActive: isActive)
    }

    /// Closes the chat, and deletes its push target, its key and its store, also offline. Returns
    /// false if the cluster may still have the target.
    @discardableResult
    public func signOut() async throws -> Bool {
        defer { refresh() }
        return try await checked { try await handle.signOut() }
    }

    /// Disconnects, and releases the database and all locks. Call it when the app goes to the
    /// background: iOS ends a suspended app that holds a lock in a shared container.
    public func suspend() async throws {
        try await checked { try await handle.suspendChat() }
        refresh()
    }

    /// Connects again after `suspend`. While the chat is offline, retries at once, unless an
    /// overloaded node has asked it to wait.
    public func resume() async throws {
        try await checked { try await handle.resumeChat() }
        refresh()
    }

    /// Disconnects at once, and closes all views. Returns what stays in the outbox.
    @discardableResult
    public func close() async -> Unsent {
        defer { refresh() }
        return await handle.closeChat()
    }

    /// Takes a changed status. Calls use it too, so that `status` is current when they return.
    private func refresh() {
        if let new = updates.take() { status = new }
    }

    /// Answers the library's requests for a token with the app's callback, until the chat closes.
    private static func serveTokens(
        _ requests: TokenRequests, _ token: @escaping @Sendable () async throws -> String
    ) async {
        while let request = await requests.nextRequest() {
            // In a task of its own, so that a callback that hangs does not block the next attempt.
            Task {
                do {
                    request.succeed(token: try await token())
                } catch {
                    request.fail(message: error.localizedDescription)
                }
            }
        }
    }
}
