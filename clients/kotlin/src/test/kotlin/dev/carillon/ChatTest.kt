package dev.carillon

import com.sun.net.httpserver.HttpServer
import java.io.ByteArrayOutputStream
import java.io.File
import java.io.IOException
import java.io.PrintStream
import java.net.InetSocketAddress
import java.util.UUID
import java.util.concurrent.atomic.AtomicBoolean
import kotlin.test.*
import kotlin.time.Duration.Companion.seconds
import kotlinx.coroutines.*
import kotlinx.coroutines.flow.*
import org.junit.jupiter.api.io.TempDir

private val ENDPOINT = System.getenv("CARILLON_ENDPOINT")
private const val UNREACHABLE = "http://127.0.0.1:1"
private val WAIT_TIME_MAX = 60.seconds

private fun List<TimelineItem>.sent() = filter {
    it.delivery.state == DeliveryState.SENT
}
    .map { it.text }

/** Tests the layer above the core, against a real node. The conformance scenarios test the core. */
class ChatTest {
    @TempDir lateinit var directory: File
    private val ann = "ann-${UUID.randomUUID()}"
    private val ben = "ben-${UUID.randomUUID()}"
    private val chats = mutableListOf<Chat>()

    private fun open(
        user: String,
        endpoint: String = ENDPOINT,
        limits: Limits = Limits(),
        token: (suspend () -> String)? = null,
    ) =
        Chat.open(listOf(endpoint), user, File(directory, user), limits = limits, token = token)
            .also(chats::add)

    private fun test(body: suspend CoroutineScope.() -> Unit) = runBlocking {
        try {
            withTimeout(WAIT_TIME_MAX, body)
        } finally {
            chats.forEach { it.close() }
        }
    }

    private inline fun assertReason(reason: String, call: () -> Unit) =
        assertFailsWith<ChatException>(block = call).also { assertEquals(reason, it.reason) }

    @Test
    fun `item is visible when send returns`() = test {
        val timeline = open(ann, UNREACHABLE).timeline("@$ben")
        repeat(20) {
            val id = timeline.send("héllo 🔔")
            assertEquals(id to "héllo 🔔", timeline.items.value.last().let { it.id to it.text })
        }
    }

    @Test
    fun `errors have reason and message`() = test {
        val timeline = open(ann, UNREACHABLE, Limits(outboxEntriesMax = 1)).timeline("@$ben")
        timeline.send("one")
        assertTrue(assertReason("OUTBOX_FULL") { timeline.send("two") }.isTransient)
        val negative = assertReason("INVALID_ARGUMENT") { timeline.jumpTo(-1) }
        assertEquals("seq is negative: -1", negative.message)
        assertReason("STORE_LOCKED") { open(ann) }
    }

    @Test
    fun `timeline shows why it cannot open`() = test {
        val timeline = open(ann, UNREACHABLE).timeline("")
        assertEquals("INVALID_ID", timeline.state.first { !it.isLoading }.error?.reason)
        assertReason("INVALID_ID") { timeline.send("one") }
        timeline.close()
    }

    @Test
    fun `close ends all coroutines and later calls`() = test {
        val chat = open(ann, UNREACHABLE) { awaitCancellation() }
        val timeline = chat.timeline("@$ben").awaitOpen()
        chat.conversations().awaitOpen()
        chat.presence(listOf(ben)).awaitOpen()
        chat.close()
        assertEquals(ConnectionState.CLOSED, chat.status.value.state)
        assertReason("CLOSED") { timeline.send("one") }
        chat.scope.coroutineContext.job.children.toList().joinAll()
    }

    @Test
    fun `timeline closes while it opens`() = test {
        open(ann, UNREACHABLE).timeline("@$ben").apply { close() }.updates.collect()
    }

    @Test
    fun `each collector of updates starts with a reset`() = test {
        val timeline = open(ann, UNREACHABLE).timeline("@$ben")
        timeline.send("one")
        val diffs = timeline.updates.transform { emitAll(it.diffs.asFlow()) }
        val (reset, insert) =
            diffs.onEach { if (it is ItemDiff.Reset) timeline.send("two") }.take(2).toList()
        assertEquals("one", assertIs<ItemDiff.Reset>(reset).values.single().text)
        assertEquals(
            1 to "two",
            assertIs<ItemDiff.Insert>(insert).let { it.index to it.value.text },
        )
        assertEquals(2, assertIs<ItemDiff.Reset>(diffs.first()).values.size)
    }

    @Test
    fun `sends of many threads arrive once`() = test {
        val timeline = open(ann).timeline("@$ben")
        val texts = List(40) { "message $it" }
        texts.map { launch(Dispatchers.IO) { timeline.send(it) } }.joinAll()
        val sent = timeline.items.first { it.sent().size >= texts.size }.sent()
        assertEquals(texts.sorted(), sent.sorted())
        val received = open(ben).timeline("@$ann").items.first { it.size >= texts.size }
        assertEquals(sent, received.sent())
    }

    @Test
    fun `token callback is called again after an exception`() = test {
        val isBackendUp = AtomicBoolean()
        val chat =
            open(ann) { if (isBackendUp.get()) "token" else throw IOException("backend is down") }
        val error = chat.status.mapNotNull { it.error }.first()
        assertEquals("TOKEN_UNAVAILABLE", error.reason)
        assertContains(error.message, "backend is down")
        isBackendUp.set(true)
        chat.status.first { it.state == ConnectionState.ONLINE }
    }

    @Test
    fun `only another user reports a message`() = test {
        val writer = open(ann)
        writer.timeline("@$ben").send("spam")
        val reader = open(ben)
        val item = reader.timeline("@$ann").items.first { it.sent().isNotEmpty() }.single()
        val message = ReportedMessage(item.seq!!, item.text)
        val report = NewReport(ReportReason.SPAM, ann, "@$ann", listOf(message))
        reader.report(report)
        assertReason("INVALID_REQUEST") { writer.report(report) }
    }

    @Test
    fun `messenger accepts an invitation, pins and throws chat exceptions`() = test {
        val (owner, guest) = open(ann) to open(ben)
        val group = owner.messenger { createConversation("Team", listOf(ben)) }
        guest.messenger { leaveConversation(group) }
        assertEquals(listOf(ben), owner.messenger { addMembers(group, listOf(ben)) })
        guest.messenger { acceptInvitation(group) }
        val timeline = guest.timeline(group)
        timeline.send("hello")
        val item = timeline.items.first { "hello" in it.sent() }.single { it.text == "hello" }
        val seq = assertNotNull(item.seq)
        assertFalse(guest.messenger { permissions(group) }.use { it.message(item).pin })
        assertReason("INSUFFICIENT_ROLE") { guest.messenger { pinMessage(group, seq) } }
        owner.messenger { setRole(group, ben, MemberRole.ADMIN) }
        guest.messenger { pinMessage(group, seq) }
        assertEquals(listOf("hello"), owner.messenger { pins(group) }.items.map { it.text })
    }

    @Test
    fun `presence follows a user`() = test {
        val users = open(ann).presence(listOf(ben)).users
        users.first { it.singleOrNull()?.online == false }
        open(ben)
        assertEquals(listOf("jvm"), users.first { it.single().online }.single().platforms)
    }

    @Test
    fun `incoming message comes again until it is acknowledged`() = test {
        val writer = open(ann)
        writer.timeline("@$ben").apply { listOf("one", "two").forEach { send(it) } }
        writer.flush(WAIT_TIME_MAX)
        val bot = open(ben)
        assertEquals("one", bot.incoming().first().message.text)
        bot.incoming().first().ack()
        assertEquals(0, bot.close().messages)
        assertEquals("two", open(ben).incoming().first().message.text)
    }

    @Test
    fun `flush and close say what is unsent`() = test {
        val chat = open(ann, UNREACHABLE)
        chat.timeline("@$ben").send("one")
        assertReason("UNSENT") { chat.flush(0.seconds) }
        assertEquals(1, chat.close().messages)
        assertEquals(1, chat.unsent().messages)
    }

    @Test
    fun `notification of a node decrypts until the user signs out`() = test {
        val payload = CompletableDeferred<ByteArray>()
        val server = HttpServer.create(InetSocketAddress("127.0.0.1", 0), 0)
        server.createContext("/") { exchange ->
            payload.complete(exchange.requestBody.readBytes())
            exchange.sendResponseHeaders(201, -1)
            exchange.close()
        }
        server.start()
        try {
            val phone = open(ben)
            phone.setActive(false)
            phone.status.first { it.state == ConnectionState.ONLINE }
            val url = "http://127.0.0.1:${server.address.port}/push"
            phone.setPushTarget(PushTarget(PushTransport.WEB_PUSH, url))
            assertEquals(PushState.REGISTERED, phone.pushStatus.state)
            open(ann).timeline("@$ben").send("héllo")
            val shown = decryptNotification(File(directory, ben), payload.await())
            assertEquals("héllo", shown?.text)
            assertTrue(phone.signOut())
            assertNull(decryptNotification(File(directory, ben), payload.await()))
        } finally {
            server.stop(0)
        }
    }

    @Test
    fun `example chats with another user`() = test {
        val timeline = open(ben).timeline("@$ann")
        val java = File(System.getProperty("java.home"), "bin/java").path
        val classPath = System.getProperty("java.class.path")
        val arguments = arrayOf(ENDPOINT, ann, "@$ben", File(directory, ann).path)
        val example =
            ProcessBuilder(java, "-cp", classPath, "example.TerminalChatKt", *arguments)
                .redirectError(File(directory, "errors"))
                .start()
        try {
            example.outputStream.apply { write("Hello!\n".toByteArray()) }.flush()
            timeline.items.first { it.sent() == listOf("Hello!") }
            timeline.send("Hi!")
            // Outside of this scope, so that a blocked read cannot delay the timeout.
            val printed =
                CoroutineScope(Dispatchers.IO).async {
                    example.inputStream.bufferedReader().lineSequence().take(2).toList()
                }
            assertEquals(listOf("$ann: Hello!", "$ben: Hi!"), printed.await())
            example.outputStream.close()
            assertEquals(0, runInterruptible(Dispatchers.IO) { example.waitFor() })
        } finally {
            example.destroyForcibly()
            print(File(directory, "errors").readText())
        }
    }

    /** build.sh extracts the code of docs/sdks/kotlin.md. */
    @Test
    fun `page runs`() = test {
        val (original, printed) = System.out to ByteArrayOutputStream()
        System.setOut(PrintStream(printed))
        try {
            page.firstChat(ENDPOINT, File(directory, "alice"))
            val bob = open("bob")
            page.showList(bob)
            page.useTimeline(bob)
            page.sendAndDownload(bob, File(directory, "notes.txt").apply { writeText("Buy milk") })
            page.writeOffline(bob)
            page.useFeed(bob)
            page.createGroup(bob)
        } finally {
            System.setOut(original)
        }
        val text = File("../../docs/sdks/kotlin.md").readText()
        val outputs = Regex("```text\n(.*?)```", RegexOption.DOT_MATCHES_ALL).findAll(text)
        assertEquals(outputs.joinToString("") { it.groupValues[1] }, printed.toString())
    }
}
