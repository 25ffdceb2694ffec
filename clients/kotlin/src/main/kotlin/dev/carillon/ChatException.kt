package dev.carillon

/**
 * Why a call failed.
 *
 * @property reason The stable reason, for programs, such as `MUTED` or `OUTBOX_FULL`.
 * @property isTransient Whether the same call can succeed later.
 * @property requestId The id of the call in the node's log, if a node has answered.
 */
class ChatException(
    message: String,
    val reason: String,
    val isTransient: Boolean = false,
    val requestId: String? = null,
) : Exception(message)

/** Makes a call of the library, and throws its error as a [ChatException]. */
internal inline fun <T> checked(call: () -> T): T =
    try {
        call()
    } catch (error: HandleException.Failed) {
        val info = error.info
        throw ChatException(info.message, info.reason, info.isTransient, info.requestId)
    }
