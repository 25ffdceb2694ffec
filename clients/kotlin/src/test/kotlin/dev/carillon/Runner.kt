// The conformance runner: one chat that takes commands on stdin and prints its views.
package dev.carillon.conformance

import dev.carillon.*
import java.io.File
import java.io.PrintStream
import kotlinx.coroutines.*
import kotlinx.serialization.json.*

private val output = PrintStream(System.out, true, Charsets.UTF_8)

private fun write(line: JsonObjectBuilder.() -> Unit) = output.println(buildJsonObject(line))

private fun JsonObject.text(name: String) = get(name)?.jsonPrimitive?.contentOrNull

private fun JsonObject.number(name: String) = get(name)?.jsonPrimitive?.longOrNull

private fun show(status: Status) = write {
    put("view", "status")
    put("state", status.state.name.lowercase())
    put("reason", status.error?.reason.orEmpty())
}

private fun show(list: ListSnapshot) = write {
    put("view", "list")
    put("unread_total", list.state.unreadTotal)
    put("has_more", list.state.hasMore)
    put("rows", JsonArray(list.rows.map(::toJson)))
}

private fun show(conversation: String, timeline: TimelineSnapshot) = write {
    put("view", "timeline")
    put("conversation", conversation)
    put("has_older", timeline.state.hasOlder)
    put("has_newer", timeline.state.hasNewer)
    putJsonArray("typing") { timeline.state.typing.forEach { add(it.id) } }
    put("items", JsonArray(timeline.items.map(::toJson)))
}

private fun show(feed: FeedSnapshot) = write {
    put("view", "feed")
    put("has_older", feed.state.hasOlder)
    put("has_newer", feed.state.hasNewer)
    put("items", JsonArray(feed.items.map(::toJson)))
}

private fun toJson(row: ConversationRow) = buildJsonObject {
    put("id", row.id)
    put("title", row.title)
    put("preview", row.preview)
    put("unread", row.unread)
    put("mentions", row.mentions)
    put("pinned", row.pinned)
    put("draft", row.draft)
}

private fun toJson(item: TimelineItem) = buildJsonObject {
    put("id", item.id)
    put("seq", item.seq)
    put("sender", item.sender.id)
    put("kind", item.kind.name.lowercase())
    put("text", item.text)
    put("edited", item.edited)
    putJsonArray("attachments") { item.attachments.forEach { add(it.kind.name.lowercase()) } }
    putJsonArray("reactions") {
        for (reaction in item.reactions) {
            addJsonObject {
                put("reaction", reaction.reaction)
                put("count", reaction.count)
                put("own", reaction.own)
            }
        }
    }
    put("reply_count", item.thread?.replyCount ?: 0)
    put("delivery", item.delivery.state.name.lowercase())
    put("reason", item.delivery.error?.reason.orEmpty())
}

/** The parts of the runner that Android replaces. */
open class Platform {
    open fun open(
        command: JsonObject,
        endpoints: List<String>,
        user: String,
        directory: File,
        caPem: String?,
        limits: Limits,
        token: (suspend () -> String)?,
    ): Chat = Chat.open(endpoints, user, directory, caPem, limits = limits, token = token)

    open suspend fun send(timeline: Timeline, file: NewFile, caption: NewMessage): String =
        if (file.isImage) timeline.sendImage(file, caption) else timeline.sendFile(file, caption)

    open fun setForeground(isInForeground: Boolean): Unit = error("the JVM has no activities")

    protected val NewFile.isImage: Boolean
        get() = mimeType.startsWith("image/")
}

private class Runner(private val scope: CoroutineScope, private val platform: Platform) {
    var chat: Chat? = null
    @Volatile private var token: String? = null
    private val timelines = mutableMapOf<String, Pair<Timeline, Job>>()
    private lateinit var feed: Feed

    /** Returns the field of the answer, if it has one. */
    suspend fun answer(command: JsonObject): Pair<String, String>? {
        val user = command.text("user").orEmpty()
        when (command.text("op")) {
            "open_feed" -> openFeed()
            "post" -> return "id" to feed.post(command.text("text")!!)
            "follow" -> return "state" to if (feed.follow(user)) "following" else "requested"
            "unfollow" -> feed.unfollow(user)
            "load_older_posts" -> feed.loadOlder()
            "jump_to_newest_posts" -> feed.jumpToNewest()
            "reload_feed" -> feed.reload()
            else -> return execute(command)?.let { "id" to it }
        }
        return null
    }

    private fun openFeed() {
        feed = chat!!.feed()
        scope.launch { feed.snapshot.collect { show(it) } }
    }

    /** Returns the id of the item that the command has sent, if any. */
    private suspend fun execute(command: JsonObject): String? {
        val conversation = command.text("conversation").orEmpty()
        when (command.text("op")) {
            "start" -> start(command)
            "set_token" -> token = command.text("token")
            "suspend" -> chat!!.suspend()
            "resume" -> chat!!.resume()
            "foreground" -> platform.setForeground(true)
            "background" -> platform.setForeground(false)
            "load_more" -> chat!!.conversations().loadMore()
            "open" -> open(conversation, command.number("around"))
            "close" -> close(conversation)
            else -> return timelines.getValue(conversation).first.execute(command, platform)
        }
        return null
    }

    private suspend fun start(command: JsonObject) {
        token = command.text("token")
        val limits = command["limits"]?.jsonObject
        val chat =
            platform.open(
                command,
                command.getValue("endpoints").jsonArray.map { it.jsonPrimitive.content },
                command.text("user")!!,
                File(command.text("directory")!!),
                caPem = command.text("ca_pem"),
                limits =
                    Limits(
                        syncEntriesMax = limits?.number("sync_entries_max")?.toInt(),
                        outboxEntriesMax = limits?.number("outbox_entries_max")?.toInt(),
                        windowItemsMax = limits?.number("window_items_max")?.toInt(),
                    ),
                token = suspend { token!! }.takeUnless { token.isNullOrEmpty() },
            )
        this.chat = chat
        val list = chat.conversations().awaitOpen()
        scope.launch { chat.status.collect(::show) }
        scope.launch { list.snapshot.collect(::show) }
    }

    private suspend fun open(conversation: String, around: Long?) {
        close(conversation)
        val timeline = chat!!.timeline(conversation, around).awaitOpen()
        val showing = scope.launch { timeline.snapshot.collect { show(conversation, it) } }
        timelines[conversation] = timeline to showing
    }

    private fun close(conversation: String) {
        val (timeline, showing) = timelines.remove(conversation) ?: return
        showing.cancel()
        timeline.close()
    }
}

private suspend fun Timeline.execute(command: JsonObject, platform: Platform): String? {
    val text = command.text("text").orEmpty()
    when (val op = command.text("op")) {
        "send" -> return send(NewMessage(text, replyToSeq = command.number("reply_to")))
        "send_file" -> {
            val file = NewFile(command.text("path")!!, command.text("mime_type")!!)
            return platform.send(this, file, NewMessage(text))
        }
        "load_older" -> loadOlder()
        "load_newer" -> loadNewer()
        "edit" -> edit(command.number("seq")!!, text)
        "delete" -> delete(command.number("seq")!!)
        "react" -> react(command.number("seq")!!, command.text("reaction")!!)
        "unreact" -> unreact(command.number("seq")!!, command.text("reaction")!!)
        "mark_read" -> markRead()
        "set_draft" -> setDraft(text)
        "set_typing" -> setTyping()
        "retry" -> retry(command.text("id")!!)
        "discard" -> discard(command.text("id")!!)
        else -> error("unknown command $op")
    }
    return null
}

fun main() = serve(Platform())

/** Runs the commands of stdin until it closes. */
fun serve(platform: Platform): Unit = runBlocking {
    val runner = Runner(this, platform)
    val input = System.`in`.bufferedReader(Charsets.UTF_8)
    while (true) {
        val line = withContext(Dispatchers.IO) { input.readLine() } ?: break
        try {
            val field = runner.answer(Json.parseToJsonElement(line).jsonObject)
            write { putJsonObject("ok") { field?.let { put(it.first, it.second) } } }
        } catch (error: ChatException) {
            write {
                putJsonObject("error") {
                    put("reason", error.reason)
                    put("message", error.message)
                }
            }
        }
    }
    coroutineContext.cancelChildren()
    runner.chat?.close()
}
