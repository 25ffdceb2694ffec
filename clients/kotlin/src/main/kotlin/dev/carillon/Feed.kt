package dev.carillon

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.StateFlow
import kotlinx.coroutines.flow.asStateFlow

/** The content of a feed at one time. */
data class FeedSnapshot(val items: List<TimelineItem>, val state: FeedState)

private val LOADING = FeedState(hasOlder = false, hasNewer = false, isLoading = true, error = null)

/**
 * A live window of the user's posts, those of followed users, and the messages of channels, newest
 * item first. It is not stored. [close] it when its screen closes.
 *
 * Calls that write need a network. Each call returns when [items] shows its effect. Without a
 * connection the window changes later.
 */
class Feed internal constructor(scope: CoroutineScope, open: suspend () -> FeedHandle) :
    AutoCloseable {
    private val mutableItems = MutableStateFlow(emptyList<TimelineItem>())
    private val mutableState = MutableStateFlow(LOADING)
    private val mutableSnapshot = MutableStateFlow(FeedSnapshot(emptyList(), LOADING))
    // `View` opens the native handle in the background, and passes each batch of diffs to `show`.
    // Within `view.call`, the receiver is that handle, so the methods below do not call themselves.
    private val view =
        View(
            scope,
            open,
            read = { handle -> handle.updates().let { Reader(it::take, it::changed) } },
            show = ::show,
            close = FeedHandle::closeView,
            fail = ::showError,
        )

    /** The items. All are sent, and have a content. */
    val items: StateFlow<List<TimelineItem>> = mutableItems.asStateFlow()

    /** The rest of the view, such as `hasOlder`, or why it cannot open. */
    val state: StateFlow<FeedState> = mutableState.asStateFlow()

    /** [items] and [state] together. */
    val snapshot: StateFlow<FeedSnapshot> = mutableSnapshot.asStateFlow()

    /** The changes as diffs, for a `RecyclerView`. Each collector first gets a reset. */
    val updates: Flow<FeedUpdate> = view.updates

    /** Adds 50 older items. At `windowItemsMax` the window drops its newest ones. */
    suspend fun loadOlder(): Unit = view.call { loadOlder() }

    /** Moves the window to the newest 50 items. */
    suspend fun jumpToNewest(): Unit = view.call { jumpToNewest() }

    /** Reads the window again, for changes that the cluster does not report, like reactions. */
    suspend fun reload(): Unit = view.call { reload() }

    /** Posts a text, and returns the id of its item. */
    suspend fun post(text: String): String = post(NewMessage(text))

    /** Posts a message, and returns the id of its item. */
    suspend fun post(message: NewMessage): String = view.call { post(message) }

    /** Reposts the post [seq] of a conversation such as `posts:bob`. Returns the item's id. */
    suspend fun repost(conversation: String, seq: Long, text: String = ""): String = view.call {
        repost(conversation, seq, text)
    }

    /** Follows a user. Returns false if the user must approve the request first. */
    suspend fun follow(user: String): Boolean = view.call { follow(user) }

    /** Stops following a user, or withdraws the request. */
    suspend fun unfollow(user: String): Unit = view.call { unfollow(user) }

    /** Stops the updates. */
    override fun close(): Unit = view.close()

    private fun show(update: FeedUpdate) {
        val items = mutableSnapshot.value.items.toMutableList()
        for (diff in update.diffs) {
            when (diff) {
                is FeedDiff.Reset -> items.apply { clear() }.addAll(diff.values)
                is FeedDiff.Insert -> items.add(diff.index, diff.value)
                is FeedDiff.Set -> items[diff.index] = diff.value
                is FeedDiff.Remove -> items.removeAt(diff.index)
            }
        }
        // A collector may run within an assignment, and cause a newer snapshot. So each line reads
        // the snapshot again.
        mutableSnapshot.value = FeedSnapshot(items, update.state)
        mutableItems.value = mutableSnapshot.value.items
        mutableState.value = mutableSnapshot.value.state
    }

    /** Shows why the view could not open, because an app may only collect [state]. */
    private fun showError(error: ChatException) {
        val info = ErrorInfo(error.reason, error.message.orEmpty(), error.isTransient)
        show(FeedUpdate(emptyList(), LOADING.copy(isLoading = false, error = info)))
    }
}
