package dev.carillon

/** A message of another user. It comes again after a restart, until it is acknowledged. */
class IncomingMessage internal constructor(private val handle: IncomingMessageHandle) {
    /** The full id of the conversation. */
    val conversationId: String = handle.conversationId()

    /** The message. It does not change with later edits. */
    val message: TimelineItem = handle.item()

    /** Records on disk that the program has handled the message. It does not mark it as read. */
    suspend fun ack(): Unit = checked { handle.ack() }
}
