package dev.carillon

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.StateFlow
import kotlinx.coroutines.flow.asStateFlow

/** The content of a conversation list at one time. */
data class ListSnapshot(val rows: List<ConversationRow>, val state: ListState)

/**
 * A live window of the user's conversations: pinned ones first, then the most recently active ones.
 * It is empty until it has read its first 50 rows from the store. It closes with its chat.
 */
class ConversationList internal constructor(scope: CoroutineScope, open: suspend () -> ListHandle) {
    private val mutableRows = MutableStateFlow(emptyList<ConversationRow>())
    private val mutableState = MutableStateFlow(ListState(unreadTotal = 0, hasMore = false))
    private val mutableSnapshot = MutableStateFlow(ListSnapshot(emptyList(), mutableState.value))
    // `View` opens the native handle in the background, and passes each batch of diffs to `show`.
    // Within `view.call`, the receiver is that handle, so the methods below do not call themselves.
    private val view =
        View(
            scope,
            open,
            read = { handle -> handle.updates().let { Reader(it::take, it::changed) } },
            show = ::show,
            close = ListHandle::closeView,
        )

    /** The rows. An unchanged row stays the same object. */
    val rows: StateFlow<List<ConversationRow>> = mutableRows.asStateFlow()

    /** The total of unread messages, and whether there are more rows. */
    val state: StateFlow<ListState> = mutableState.asStateFlow()

    /** [rows] and [state] together. */
    val snapshot: StateFlow<ListSnapshot> = mutableSnapshot.asStateFlow()

    /** The changes as diffs, for a `RecyclerView`. Each collector first gets a reset. */
    val updates: Flow<ListUpdate> = view.updates

    /** Waits until the list has the rows of the store. */
    suspend fun awaitOpen(): ConversationList = view.call { this@ConversationList }

    /** Adds 50 rows to the window. */
    suspend fun loadMore(): Unit = view.call { loadMore() }

    private fun show(update: ListUpdate) {
        val rows = mutableSnapshot.value.rows.toMutableList()
        for (diff in update.diffs) {
            when (diff) {
                is RowDiff.Reset -> rows.apply { clear() }.addAll(diff.values)
                is RowDiff.Insert -> rows.add(diff.index, diff.value)
                is RowDiff.Set -> rows[diff.index] = diff.value
                is RowDiff.Remove -> rows.removeAt(diff.index)
            }
        }
        // A collector may run within an assignment, and cause a newer snapshot. So each line reads
        // the snapshot again.
        mutableSnapshot.value = ListSnapshot(rows, update.state)
        mutableRows.value = mutableSnapshot.value.rows
        mutableState.value = mutableSnapshot.value.state
    }
}
