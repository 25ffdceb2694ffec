package dev.carillon

import java.io.File
import java.util.logging.Logger
import kotlin.time.Duration
import kotlin.time.Duration.Companion.seconds
import kotlin.time.DurationUnit
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.Job
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.SupervisorJob
import kotlinx.coroutines.ensureActive
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.StateFlow
import kotlinx.coroutines.flow.asStateFlow
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext
import kotlinx.coroutines.withTimeout

/** The chat stops waiting for a token after this time, and asks again. */
private val TOKEN_TIME_MAX = 30.seconds

/**
 * One user's chat on one device. Any thread may use it and its views. Calls that fail throw a
 * [ChatException].
 *
 * This wraps the native library, which has the store, the connection and the outbox: the writes
 * that the cluster has not confirmed. A view is a list that the library keeps current.
 */
class Chat private constructor(private val handle: ChatHandle, token: (suspend () -> String)?) {
    // Nothing cancels this scope: each coroutine ends when the library closes its view.
    internal val scope = CoroutineScope(SupervisorJob() + Dispatchers.Default)
    private val mutableStatus = MutableStateFlow(Status(ConnectionState.CONNECTING, null))
    private val statusFollower = followStatus(handle.statusUpdates(), mutableStatus)
    private val active by lazy { ConversationList(scope) { handle.conversations(false) } }
    private val archived by lazy { ConversationList(scope) { handle.conversations(true) } }

    /** The user's id. */
    val user: String = handle.user()

    /** The device's id, which is generated once and stored. */
    val device: String = handle.device()

    /** The status of the connection. */
    val status: StateFlow<Status> = mutableStatus.asStateFlow()

    /** Whether the cluster has the push target. */
    val pushStatus: PushStatus
        get() = handle.pushStatus()

    private val tokens: Job? = token?.let { scope.serveTokens(handle.tokenRequests(), it) }

    init {
        // A local variable, so that the coroutine does not capture the chat and keep it alive.
        val follower = statusFollower
        follower.refresh()
        scope.launch { follower.follow() }
    }

    /** Returns the list of conversations. Each call returns the same object. */
    fun conversations(archived: Boolean = false): ConversationList =
        if (archived) this.archived else active

    /**
     * Opens a conversation at its newest messages, or at those [around] a `seq`. `@bob` is the
     * direct conversation with bob.
     */
    fun timeline(conversation: String, around: Long? = null): Timeline =
        Timeline(scope) { handle.timeline(conversation, around) }

    /** Opens the user's feed. It is empty until the cluster has answered. */
    fun feed(): Feed = Feed(scope) { handle.feed() }

    /** Opens a view of who is online. All such views together have at most 200 users. */
    fun presence(users: List<String>): PresenceList = PresenceList(scope) { handle.presence(users) }

    /** Searches the messages of all conversations in the cluster. */
    suspend fun search(query: String, pageToken: String = ""): SearchPage = checked {
        handle.search(query, pageToken)
    }

    /** Searches the posts that the user may read, for example for `#tag`. */
    suspend fun searchPosts(query: String, pageToken: String = ""): SearchPage = checked {
        handle.searchPosts(query, pageToken)
    }

    /**
     * Returns the file with an address `media:…`, from the file cache or the cluster. The cache may
     * delete the file later, so open or copy it at once.
     */
    suspend fun download(url: String): File = File(checked { handle.download(url) })

    /** Like [download], and copies the file into [directory] under a safe form of its name. */
    suspend fun saveFile(media: Media, directory: File): File =
        File(checked { handle.saveFile(media.url, media.name, directory.path) })

    /** Reports messages, a user or a conversation to the moderators. It needs a network. */
    suspend fun report(report: NewReport): Unit = checked { handle.report(report) }

    /**
     * Runs calls about members, invitations, contacts, pins, scheduled messages, devices and
     * permissions. They need a network. The receiver is valid only within [calls].
     */
    suspend fun <T> messenger(calls: suspend Messenger.() -> T): T = checked {
        handle.messenger().use { it.calls() }
    }

    /**
     * Makes any unary call of the contract, such as `CreateConversation`, without the outbox. The
     * request and the response are in the JSON of the web port.
     */
    suspend fun call(method: String, requestJson: String = "{}"): String = checked {
        handle.call(method, requestJson)
    }

    /**
     * Emits the messages of other users in all conversations, until the chat closes. It includes
     * those that arrived while the program was down, and starts with those that are not
     * acknowledged. The first collection of a store starts at the unread messages. With 1,000
     * unacknowledged messages, further ones wait in the cluster.
     */
    fun incoming(): Flow<IncomingMessage> = flow {
        handle.incoming().use { incoming ->
            while (true) {
                val next = checked { incoming.nextMessage() } ?: break
                emit(IncomingMessage(next))
            }
        }
    }

    /** Counts what the outbox has in all conversations, also after [close]. */
    suspend fun unsent(): Unsent = checked { handle.unsent() }

    /**
     * Waits until the cluster has stored or rejected each entry of the outbox. The result counts
     * the rejected messages.
     *
     * @throws ChatException `UNSENT` with the cause, after [timeout] or if the chat is suspended.
     */
    suspend fun flush(timeout: Duration = 10.seconds): Unsent = checked {
        handle.flush(timeout.toDouble(DurationUnit.SECONDS))
    }

    /**
     * Sets where this device's notifications go. The chat retries until the cluster has it.
     *
     * @throws ChatException `INVALID_PUSH_TARGET`, `PUSH_NOT_CONFIGURED`.
     */
    suspend fun setPushTarget(target: PushTarget): Unit = checked { handle.setPushTarget(target) }

    /** Deletes the push target and its key, also offline. */
    suspend fun deletePushTarget(): Unit = checked { handle.deletePushTarget() }

    /** Says whether the user is using the app. An active device gets no notifications. */
    fun setActive(isActive: Boolean): Unit = handle.setActive(isActive)

    /**
     * Closes the chat, and deletes its push target, its key and its store, also offline. Returns
     * false if the cluster may still have the target.
     */
    suspend fun signOut(): Boolean =
        withContext(NonCancellable) {
            val isDeleted = checked { handle.signOut() }
            tokens?.cancel()
            // The follower runs in the background. This makes `status` current before the return.
            statusFollower.refresh()
            isDeleted
        }

    /** Disconnects, and releases the database and all locks. Views keep their content. */
    suspend fun suspend() {
        checked { handle.suspendChat() }
        statusFollower.refresh()
    }

    /**
     * Connects again after [suspend]. While the chat is offline, retries at once, unless an
     * overloaded node has asked it to wait.
     */
    suspend fun resume() {
        checked { handle.resumeChat() }
        statusFollower.refresh()
    }

    /**
     * Disconnects at once, and closes all views. Returns what stays in the outbox, and logs a
     * warning if that has messages. It also works in a cancelled coroutine.
     */
    suspend fun close(): Unsent =
        withContext(NonCancellable) {
            val unsent = handle.closeChat()
            if (unsent.messages + unsent.rejected > 0) {
                Logger.getLogger("dev.carillon").warning("the chat closed with $unsent")
            }
            tokens?.cancel()
            statusFollower.refresh()
            unsent
        }

    companion object {
        /**
         * Opens the store, and starts to connect in the background. Blocks while it opens the
         * database, but needs no network.
         *
         * @param endpoints The gRPC ports of some nodes. `host:port` uses TLS; `http://host:port`
         *   is for development mode.
         * @param user The user's id.
         * @param directory The directory for the database and the files, which is created. It
         *   belongs to one user, and to one open chat at a time.
         * @param caPem The CAs of the cluster's certificate. Default: those of the system.
         * @param platform The platform in the user's list of devices.
         * @param app The application and its version in that list, such as `acme-chat/2.1`.
         * @param zone The zone whose nodes the chat prefers. Default: the nearest zones.
         * @param limits The limits of memory and disk.
         * @param token Returns the user's token. The chat calls it before it connects, and again
         *   when the cluster rejects the token. Development mode needs none.
         * @throws ChatException `INVALID_ARGUMENT`, `STORE_LOCKED`, `STORE_TOO_NEW`,
         *   `STORE_FAILED`.
         */
        fun open(
            endpoints: List<String>,
            user: String,
            directory: File,
            caPem: String? = null,
            platform: String = "jvm",
            app: String = "",
            zone: String = "",
            limits: Limits = Limits(),
            token: (suspend () -> String)? = null,
        ): Chat {
            val hasToken = token != null
            val path = directory.path
            val options =
                ChatOptions(endpoints, user, path, hasToken, caPem, platform, app, zone, limits)
            return Chat(checked { ChatHandle(options) }, token)
        }
    }
}

// The garbage collector never frees a waiting coroutine, and so would never free a chat that one
// has captured. That is why these two functions are outside of the class.

private fun followStatus(updates: StatusUpdates, status: MutableStateFlow<Status>) =
    Follower(Reader(updates::take, updates::changed)) { status.value = it }

private fun CoroutineScope.serveTokens(requests: TokenRequests, token: suspend () -> String) =
    launch {
        while (true) {
            val request = requests.nextRequest() ?: break
            request.use {
                try {
                    request.succeed(withTimeout(TOKEN_TIME_MAX) { token() })
                } catch (error: Exception) {
                    // Ends the loop if this coroutine is cancelled. A timeout only fails the
                    // request.
                    ensureActive()
                    request.fail(error.toString())
                }
            }
        }
    }
