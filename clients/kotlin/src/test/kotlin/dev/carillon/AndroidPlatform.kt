package dev.carillon.conformance

import android.content.Context
import android.content.ContextWrapper
import android.net.Uri
import dev.carillon.*
import dev.carillon.android.*
import java.io.File
import java.util.function.Consumer
import kotlinx.serialization.json.*

/** The runner as an Android app. `robolectric/AndroidRunner.java` provides the system. */
class AndroidPlatform(private val context: Context, private val activity: Consumer<Boolean>) :
    Platform() {
    override fun open(
        command: JsonObject,
        endpoints: List<String>,
        user: String,
        directory: File,
        caPem: String?,
        limits: Limits,
        token: (suspend () -> String)?,
    ): Chat {
        setForeground(command["in_background"]?.jsonPrimitive?.boolean != true)
        // Robolectric's own directories do not survive a restart.
        val app =
            object : ContextWrapper(context) {
                override fun getNoBackupFilesDir() = directory
            }
        return Chat.open(app, endpoints, user, caPem, limits = limits, token = token)
    }

    override suspend fun send(timeline: Timeline, file: NewFile, caption: NewMessage): String {
        val uri = Uri.parse("content://files${file.path}?type=${file.mimeType}")
        return if (file.isImage) timeline.sendImage(context, uri, caption)
        else timeline.sendFile(context, uri, caption)
    }

    override fun setForeground(isInForeground: Boolean) = activity.accept(isInForeground)
}
