// A chat in the terminal: prints a conversation, and sends each line that the user types.
// Arguments: http://127.0.0.1:7401 alice @bob ./alice-store
package example

import dev.carillon.Chat
import dev.carillon.DeliveryState
import java.io.File
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withContext

fun main(arguments: Array<String>): Unit = runBlocking {
    val (endpoint, user, conversation, directory) = arguments
    val chat = Chat.open(listOf(endpoint), user, File(directory))
    val timeline = chat.timeline(conversation).awaitOpen()
    val printing = launch {
        val printed = mutableSetOf<String>()
        timeline.items.collect { items ->
            for (item in items) {
                if (item.delivery.state == DeliveryState.SENT && printed.add(item.id)) {
                    println("${item.sender.name}: ${item.text}")
                }
            }
            timeline.markRead()
        }
    }
    while (true) {
        val line = withContext(Dispatchers.IO) { readlnOrNull() } ?: break
        if (line.isNotBlank()) timeline.send(line)
    }
    printing.cancel()
    chat.close()
}
