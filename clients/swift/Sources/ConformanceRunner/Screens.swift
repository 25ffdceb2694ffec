// The views as the runner protocol prints them.
import Carillon
import Foundation
import Observation

typealias Json = [String: Any]

@MainActor
func write(_ line: Json) {
    let data = try! JSONSerialization.data(withJSONObject: line)
    FileHandle.standardOutput.write(data + Data("\n".utf8))
}

/// Prints a view now, and whenever Observation reports a change, as SwiftUI would draw it.
@MainActor
final class Screen {
    private let render: @MainActor () -> Json

    init(_ render: @escaping @MainActor () -> Json) {
        self.render = render
        show()
    }

    private func show() {
        let line = withObservationTracking(render) { [weak self] in
            guard let self else { return }
            Task { @MainActor [weak self] in self?.show() }
        }
        write(line)
    }
}

func screen(_ status: Status) -> Json {
    ["view": "status", "state": "\(status.state)", "reason": status.error?.reason ?? ""]
}

@MainActor
func screen(_ list: ConversationList) -> Json {
    let rows = list.rows.map { row -> Json in
        [
            "id": row.id, "title": row.title, "preview": row.preview, "unread": row.unread,
            "mentions": row.mentions, "pinned": row.pinned, "draft": row.draft,
        ]
    }
    return [
        "view": "list", "unread_total": list.state.unreadTotal, "has_more": list.state.hasMore,
        "rows": rows,
    ]
}

@MainActor
func screen(_ timeline: Timeline, conversation: String) -> Json {
    [
        "view": "timeline", "conversation": conversation, "has_older": timeline.state.hasOlder,
        "has_newer": timeline.state.hasNewer, "typing": timeline.state.typing.map(\.id),
        "items": timeline.items.map(screen),
    ]
}

@MainActor
func screen(_ feed: Feed) -> Json {
    [
        "view": "feed", "has_older": feed.state.hasOlder, "has_newer": feed.state.hasNewer,
        "items": feed.items.map(screen),
    ]
}

private func screen(_ item: TimelineItem) -> Json {
    let reactions = item.reactions.map { one -> Json in
        ["reaction": one.reaction, "count": one.count, "own": one.own]
    }
    var line: Json = [
        "id": item.id, "seq": NSNull(), "sender": item.sender.id, "kind": "\(item.kind)",
        "text": item.text, "edited": item.edited, "reactions": reactions,
    ]
    if let seq = item.seq { line["seq"] = seq }
    line["attachments"] = item.attachments.map { "\($0.kind)" }
    line["reply_count"] = Int(item.thread?.replyCount ?? 0)
    line["delivery"] = "\(item.delivery.state)"
    line["reason"] = item.delivery.error?.reason ?? ""
    return line
}
