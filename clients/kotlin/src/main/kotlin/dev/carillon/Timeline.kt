package dev.carillon

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.StateFlow
import kotlinx.coroutines.flow.asStateFlow
import kotlinx.coroutines.flow.flow

/** The content of a timeline at one time. */
data class TimelineSnapshot(val items: List<TimelineItem>, val state: TimelineState)

private val OPENING =
    TimelineState(
        hasOlder = false,
        hasNewer = false,
        isLoading = true,
        typing = emptyList(),
        draft = "",
        readSeq = 0,
        receipts = emptyList(),
        error = null,
    )

/**
 * A live window of a conversation, oldest item first. It is empty and loading until it has read the
 * store. [close] it when its screen closes.
 *
 * Calls that write return when the outbox has the entry, and [items] shows it. They throw a
 * [ChatException] with `OUTBOX_FULL` at the limit. Calls that move the window return when it has
 * moved. Without a connection they return at once, and the window moves later.
 *
 * The window is the part of the conversation that [items] holds. The outbox has the writes that the
 * cluster has not confirmed, on disk. A `seq` is the position of a sent message.
 */
class Timeline internal constructor(scope: CoroutineScope, open: suspend () -> TimelineHandle) :
    AutoCloseable {
    private val mutableItems = MutableStateFlow(emptyList<TimelineItem>())
    private val mutableState = MutableStateFlow(OPENING)
    private val mutableSnapshot = MutableStateFlow(TimelineSnapshot(emptyList(), OPENING))
    // `View` opens the native handle in the background, and passes each batch of diffs to `show`.
    // Within `view.call`, the receiver is that handle, so the methods below do not call themselves.
    private val view =
        View(
            scope,
            open,
            read = { handle -> handle.updates().let { Reader(it::take, it::changed) } },
            show = ::show,
            close = TimelineHandle::closeView,
            fail = ::showError,
        )

    /** The items. Unsent ones are last, in the order in which they were written. */
    val items: StateFlow<List<TimelineItem>> = mutableItems.asStateFlow()

    /** The rest of the view, such as `hasOlder` and `typing`, or why it cannot open. */
    val state: StateFlow<TimelineState> = mutableState.asStateFlow()

    /** [items] and [state] together. */
    val snapshot: StateFlow<TimelineSnapshot> = mutableSnapshot.asStateFlow()

    /** The changes as diffs, for a `RecyclerView`. Each collector first gets a reset. */
    val updates: Flow<TimelineUpdate> = view.updates

    /**
     * Waits until the timeline has the items of the store.
     *
     * @throws ChatException `INVALID_ID`, `CLOSED`.
     */
    suspend fun awaitOpen(): Timeline = view.call { this@Timeline }

    /** Returns the full id of the conversation. */
    suspend fun id(): String = view.call { id() }

    /** Adds 50 older items. */
    suspend fun loadOlder(): Unit = view.call { loadOlder() }

    /** Adds 50 newer items. */
    suspend fun loadNewer(): Unit = view.call { loadNewer() }

    /** Moves the window to the messages around [seq]. */
    suspend fun jumpTo(seq: Long): Unit = view.call { jumpTo(seq) }

    /** Moves the window to the newest messages. */
    suspend fun jumpToNewest(): Unit = view.call { jumpToNewest() }

    /** Sends a text, and returns the id of its item. */
    suspend fun send(text: String): String = send(NewMessage(text))

    /**
     * Sends a message, and returns the id of its item.
     *
     * @throws ChatException `INVALID_CONTENT` if it is empty, `TOO_LARGE` above 65,536 bytes.
     */
    suspend fun send(message: NewMessage): String = view.call { send(message) }

    /**
     * Like [send], with a picture. The SDK copies the file without its metadata, and uploads it.
     *
     * @throws ChatException `FILE_FAILED` if the file cannot be copied, `UNSUPPORTED_PICTURE`.
     */
    suspend fun sendImage(file: NewFile, caption: NewMessage = NewMessage()): String = view.call {
        sendImage(file, caption)
    }

    /** Like [sendImage], for any other file. */
    suspend fun sendFile(file: NewFile, caption: NewMessage = NewMessage()): String = view.call {
        sendFile(file, caption)
    }

    /** Like [sendImage], with up to 30 files of any type. With [asFiles], all stay unchanged. */
    suspend fun sendFiles(
        files: List<NewFile>,
        caption: NewMessage = NewMessage(),
        asFiles: Boolean = false,
    ): String = view.call { sendFiles(files, caption, asFiles) }

    /** Like [send], with copies of up to 100 sent messages of any conversation. */
    suspend fun forwardMessages(
        messages: List<TimelineItem>,
        comment: NewMessage = NewMessage(),
    ): String = view.call { forwardMessages(messages, comment) }

    /** Sends an ephemeral event to the other watchers. Returns false without a connection. */
    suspend fun sendEvent(kind: String, dataJson: String = "null"): Boolean = view.call {
        sendEvent(kind, dataJson)
    }

    /** Emits the ephemeral events of other users, until the timeline closes. */
    fun events(): Flow<ChatEvent> = flow {
        val opened: EventsHandle = view.call { this.events() }
        opened.use {
            while (true) {
                val next = opened.nextEvent() ?: break
                emit(next)
            }
        }
    }

    /** Replaces the text of a message. Its attachments and mentions stay, its styles do not. */
    suspend fun edit(seq: Long, text: String): Unit = view.call { edit(seq, text) }

    /** Replaces the whole content of a message by a `Content` of the contract. */
    suspend fun editContent(seq: Long, contentJson: String): Unit = view.call {
        editContent(seq, contentJson)
    }

    /** Deletes a message for all members. */
    suspend fun delete(seq: Long): Unit = view.call { delete(seq) }

    /** Adds a reaction of the user to a message. */
    suspend fun react(seq: Long, reaction: String): Unit = view.call { react(seq, reaction) }

    /** Deletes a reaction of the user. */
    suspend fun unreact(seq: Long, reaction: String): Unit = view.call { unreact(seq, reaction) }

    /** Marks the conversation as read through the newest item of the window. */
    suspend fun markRead(): Unit = view.call { markRead() }

    /** Stores the draft: up to 4,096 bytes for all devices, else here. No text deletes it. */
    suspend fun setDraft(text: String): Unit = view.call { setDraft(text) }

    /** Tells the other members that the user types, or has stopped. Call it for each key. */
    suspend fun setTyping(isTyping: Boolean = true): Unit = view.call { setTyping(isTyping) }

    /** Asks the sender of a partial item to stop writing. Does nothing for other items. */
    suspend fun stop(itemId: String): Unit = view.call { stop(itemId) }

    /** Sends a rejected item again. */
    suspend fun retry(itemId: String): Unit = view.call { retry(itemId) }

    /**
     * Removes an unsent item.
     *
     * @throws ChatException `ITEM_NOT_FOUND` if it is not in the outbox, `ALREADY_SENDING` during
     *   an attempt.
     */
    suspend fun discard(itemId: String): Unit = view.call { discard(itemId) }

    /** Stops the updates. The outbox continues. */
    override fun close() = view.close()

    private fun show(update: TimelineUpdate) {
        val items = mutableSnapshot.value.items.toMutableList()
        for (diff in update.diffs) {
            when (diff) {
                is ItemDiff.Reset -> items.apply { clear() }.addAll(diff.values)
                is ItemDiff.Insert -> items.add(diff.index, diff.value)
                is ItemDiff.Set -> items[diff.index] = diff.value
                is ItemDiff.Remove -> items.removeAt(diff.index)
            }
        }
        // A collector may run within an assignment, and cause a newer snapshot. So each line reads
        // the snapshot again.
        mutableSnapshot.value = TimelineSnapshot(items, update.state)
        mutableItems.value = mutableSnapshot.value.items
        mutableState.value = mutableSnapshot.value.state
    }

    /** Shows why the view could not open, because an app may only collect [state]. */
    private fun showError(error: ChatException) {
        val info = ErrorInfo(error.reason, error.message.orEmpty(), error.isTransient)
        show(TimelineUpdate(emptyList(), OPENING.copy(isLoading = false, error = info)))
    }
}
