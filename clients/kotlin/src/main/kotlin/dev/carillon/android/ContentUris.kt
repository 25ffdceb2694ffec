package dev.carillon.android

import android.content.Context
import android.net.Uri
import android.provider.OpenableColumns
import dev.carillon.ChatException
import dev.carillon.NewFile
import dev.carillon.NewMessage
import dev.carillon.Timeline
import java.io.File
import java.io.IOException
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.withContext

/**
 * Sends the picture at a content URI, such as the result of the photo picker.
 *
 * @throws ChatException `FILE_FAILED` if the app cannot read it.
 */
suspend fun Timeline.sendImage(context: Context, uri: Uri, caption: NewMessage = NewMessage()) =
    withCopy(context, uri) { sendImage(it, caption) }

/** Like [sendImage], for any other file. */
suspend fun Timeline.sendFile(context: Context, uri: Uri, caption: NewMessage = NewMessage()) =
    withCopy(context, uri) { sendFile(it, caption) }

/** A content URI has no path that the library could open, so it gets a temporary copy. */
private suspend fun withCopy(
    context: Context,
    uri: Uri,
    send: suspend (NewFile) -> String,
): String =
    withContext(Dispatchers.IO) {
        val resolver = context.contentResolver
        var copy: File? = null
        try {
            copy = File.createTempFile("carillon", null, context.cacheDir)
            val input = resolver.openInputStream(uri) ?: throw IOException("its provider crashed")
            input.use { copy.outputStream().use(input::copyTo) }
            val columns = arrayOf(OpenableColumns.DISPLAY_NAME)
            val name =
                resolver.query(uri, columns, null, null, null)?.use {
                    if (it.moveToFirst()) it.getString(0) else null
                }
            val mimeType = resolver.getType(uri) ?: "application/octet-stream"
            send(NewFile(copy.path, mimeType, name ?: uri.lastPathSegment.orEmpty()))
        } catch (error: IOException) {
            throw ChatException("cannot copy $uri: ${error.message}", "FILE_FAILED")
        } catch (error: SecurityException) {
            throw ChatException("cannot read $uri: ${error.message}", "FILE_FAILED")
        } finally {
            // The library has made its own copy by the time that `send` returns.
            copy?.delete()
        }
    }
