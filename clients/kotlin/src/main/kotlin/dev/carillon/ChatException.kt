package dev.carillon

/**
 * Why a call failed.
 *
 * @property reason The stable reason, for programs, such as `MUTED` or `OUTBOX_FULL`.
 * @property isTransient Whether the same call can succeed later.
 */
class ChatException(message: String, val reason: String, val isTransient: Boolean = false) :
    Exception(message)

/** Makes a call of the library, and throws its error as a [ChatException]. */
internal inline fun <T> checked(call: () -> T): T =
    try {
        call()
    } catch (error: HandleException.Failed) {
        throw ChatException(error.info.message, error.info.reason, error.info.isTransient)
    }
