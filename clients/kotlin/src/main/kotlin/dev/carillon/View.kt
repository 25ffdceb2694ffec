package dev.carillon

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.async
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.launch

/**
 * The native library's reader of the changes of one view, a list that the library keeps current.
 * [take] returns the changes so far without waiting. [changed] waits for more, and returns false
 * once the view is closed.
 */
internal class Reader<U>(val take: () -> U?, val changed: suspend () -> Boolean) {
    /** Emits each batch until the view closes. */
    fun batches(): Flow<U> = flow {
        do {
            take()?.let { emit(it) }
        } while (changed())
    }
}

/** Passes the batches of [reader] to [show], in order and one at a time. */
internal class Follower<U>(private val reader: Reader<U>, private val show: (U) -> Unit) {
    /**
     * Shows the changes so far. Both [follow] and the calls of a view run this, so the lock keeps
     * the batches in order.
     */
    @Synchronized
    fun refresh() {
        reader.take()?.let(show)
    }

    /** Shows all changes until the view closes. */
    suspend fun follow() {
        while (reader.changed()) refresh()
    }
}

/**
 * What all views have in common. A view opens in the background, so that an app can create it on
 * its main thread. Its calls wait until it is open, and throw the error if it cannot open.
 *
 * [H] is the view's handle in the native library, and [U] is one batch of its changes.
 */
internal class View<H, U>(
    private val scope: CoroutineScope,
    open: suspend () -> H,
    private val read: (H) -> Reader<U>,
    show: (U) -> Unit,
    private val close: (H) -> Unit,
    fail: (ChatException) -> Unit = {},
) {
    private class Opened<H, U>(val handle: H, val follower: Follower<U>)

    private val opened = scope.async {
        try {
            val handle = checked { open() }
            val follower = Follower(read(handle), show)
            follower.refresh()
            scope.launch { follower.follow() }
            Opened(handle, follower)
        } catch (error: ChatException) {
            fail(error)
            throw error
        }
    }

    /** The batches of changes. Each collector has its own reader, which starts with a reset. */
    val updates: Flow<U> = flow { read(opened.await().handle).batches().collect(this) }

    /** Makes a call, and shows its effect before it returns. */
    suspend fun <T> call(block: suspend H.() -> T): T {
        val view = opened.await()
        return checked { view.handle.block() }.also { view.follower.refresh() }
    }

    fun close() {
        // Without a dispatch, an open view is closed when this function returns.
        scope.launch(start = CoroutineStart.UNDISPATCHED) {
            // A view that could not open has nothing to close.
            runCatching { opened.await() }.onSuccess { close(it.handle) }
        }
    }
}
