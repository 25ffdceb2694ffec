// The conformance runner: one chat that takes commands on stdin and prints its views.
import Carillon
import Foundation

private struct Command: Decodable {
    struct Limits: Decodable {
        let syncEntriesMax, outboxEntriesMax, windowItemsMax: Int32?
    }

    let op: String
    let endpoints: [String]?
    let limits: Limits?
    let user, directory, token, caPem, conversation, text, path, mimeType, reaction, id: String?
    let around, replyTo, seq: Int64?
    let payload, appId, deviceToken: String?
    let seconds: Double?
    let ack: Bool?
}

@main @MainActor
final class Runner {
    private var chat: Chat!
    private var list: ConversationList!
    private var feed: Feed!
    private var incoming: Incoming?
    private var token = ""
    private var screens: [Screen] = []
    private var timelines: [String: (timeline: Timeline, screen: Screen)] = [:]

    static func main() async throws {
        let runner = Runner()
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        for await line in input() {
            do {
                let command = try decoder.decode(Command.self, from: Data(line.utf8))
                let answer = try await runner.answer(command)
                write(["ok": answer])
            } catch let error as ChatError {
                write(["error": ["reason": error.reason, "message": error.message]])
            }
        }
        runner.screens = []
        await runner.chat?.close()
    }

    /// Reads in a thread of its own, because the pool of the tasks may have only one.
    private nonisolated static func input() -> AsyncStream<String> {
        AsyncStream { lines in
            Thread.detachNewThread {
                while let line = readLine() { lines.yield(line) }
                lines.finish()
            }
        }
    }

    private func answer(_ command: Command) async throws -> [String: String] {
        switch command.op {
        case "incoming":
            let messages = incoming ?? chat.incoming()
            incoming = messages
            guard let next = try await messages.next() else { return [:] }
            if command.ack == true { try await next.ack() }
            return ["conversation": next.conversationId, "text": next.message.text]
        case "follow":
            let follows = try await feed.follow(command.user!)
            return ["state": follows ? "following" : "requested"]
        case "pin":
            let (id, seq) = (command.conversation!, command.seq!)
            try await chat.messenger { try await $0.pinMessage(id: id, seq: seq) }
            let pins = try await chat.messenger { try await $0.pins(id: id) }
            return ["text": pins.items.first?.text ?? ""]
        case "decrypt":
            let directory = URL(fileURLWithPath: command.directory!)
            let userInfo: [AnyHashable: Any] = ["carillon": command.payload!]
            let found = try decryptNotification(directory: directory, userInfo: userInfo)
            guard let found else { return [:] }
            return ["text": found.text]
        case "set_push_target":
            let token = Data(base64Encoded: command.deviceToken!)!
            let target = PushTarget.apns(deviceToken: token, appId: command.appId!, sandbox: true)
            try await chat.setPushTarget(target)
            return ["state": "\(chat.pushStatus.state)"]
        case "delete_push_target":
            try await chat.deletePushTarget()
            return ["state": "\(chat.pushStatus.state)"]
        default:
            guard let id = try await execute(command) else { return [:] }
            return ["id": id]
        }
    }

    /// Returns the id of the item that the command has sent, if any.
    private func execute(_ command: Command) async throws -> String? {
        switch command.op {
        case "start": try await start(command)
        case "release": (chat, list, incoming, screens, timelines) = (nil, nil, nil, [], [:])
        case "set_token": token = command.token!
        case "suspend": try await chat.suspend()
        case "resume": try await chat.resume()
        case "flush": try await chat.flush(timeout: command.seconds!)
        case "report":
            let message = ReportedMessage(seq: command.seq!, text: command.text!)
            let report = NewReport(
                reason: .spam, userId: command.user!, conversationId: command.conversation!,
                messages: [message])
            try await chat.report(report)
        case "load_more": try await list.loadMore()
        case "open_feed":
            let feed = try await chat.feed()
            self.feed = feed
            screens.append(Screen { screen(feed) })
        case "post": return try await feed.post(command.text!)
        case "unfollow": try await feed.unfollow(command.user!)
        case "load_older_posts": try await feed.loadOlder()
        case "jump_to_newest_posts": try await feed.jumpToNewest()
        case "reload_feed": try await feed.reload()
        case "open":
            let id = command.conversation!
            timelines[id] = nil
            let timeline = try await chat.timeline(id, around: command.around)
            timelines[id] = (timeline, Screen { screen(timeline, conversation: id) })
        case "close": timelines.removeValue(forKey: command.conversation!)?.timeline.close()
        default: return try await execute(command, in: timelines[command.conversation!]!.timeline)
        }
        return nil
    }

    private func start(_ command: Command) async throws {
        token = command.token ?? ""
        let callback: @Sendable () async throws -> String = { await self.token }
        let chat = try Chat(
            endpoints: command.endpoints!, user: command.user!,
            directory: URL(fileURLWithPath: command.directory!), caPem: command.caPem,
            limits: Limits(
                syncEntriesMax: command.limits?.syncEntriesMax,
                outboxEntriesMax: command.limits?.outboxEntriesMax,
                windowItemsMax: command.limits?.windowItemsMax),
            token: token.isEmpty ? nil : callback)
        let list = try await chat.conversations()
        self.chat = chat
        self.list = list
        screens = [Screen { screen(chat.status) }, Screen { screen(list) }]
    }

    private func execute(_ command: Command, in timeline: Timeline) async throws -> String? {
        let text = command.text ?? ""
        switch command.op {
        case "send": return try await timeline.send(NewMessage(text: text, replyToSeq: command.replyTo))
        case "send_file":
            let file = NewFile(path: command.path!, mimeType: command.mimeType!)
            if file.mimeType.hasPrefix("image/") {
                return try await timeline.sendImage(file, caption: NewMessage(text: text))
            }
            return try await timeline.sendFile(file, caption: NewMessage(text: text))
        case "load_older": try await timeline.loadOlder()
        case "load_newer": try await timeline.loadNewer()
        case "edit": try await timeline.edit(command.seq!, text: text)
        case "delete": try await timeline.delete(command.seq!)
        case "react": try await timeline.react(command.seq!, reaction: command.reaction!)
        case "unreact": try await timeline.unreact(command.seq!, reaction: command.reaction!)
        case "mark_read": try await timeline.markRead()
        case "set_draft": try await timeline.setDraft(text)
        case "set_typing": try await timeline.setTyping()
        case "retry": try await timeline.retry(command.id!)
        case "discard": try await timeline.discard(command.id!)
        default: fatalError("unknown command \(command.op)")
        }
        return nil
    }
}
