package dev.carillon

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.StateFlow
import kotlinx.coroutines.flow.asStateFlow

/** A live view of who is online. [close] it when its screen closes. */
class PresenceList internal constructor(scope: CoroutineScope, open: suspend () -> PresenceHandle) :
    AutoCloseable {
    private val mutableUsers = MutableStateFlow(emptyList<Presence>())
    // `View` opens the native handle in the background. Each change brings the whole list, so there
    // are no diffs to apply.
    private val view =
        View(
            scope,
            open,
            read = { Reader(it::take, it::changed) },
            show = { mutableUsers.value = it },
            close = PresenceHandle::closeView,
        )

    /** The users in the given order. A user appears once the cluster has reported them. */
    val users: StateFlow<List<Presence>> = mutableUsers.asStateFlow()

    /**
     * Waits until the view is open.
     *
     * @throws ChatException `INVALID_ID`; `TOO_LARGE` if all such views have over 200 users.
     */
    suspend fun awaitOpen(): PresenceList = view.call { this@PresenceList }

    /** Stops the updates. */
    override fun close() = view.close()
}
