package dev.carillon

import java.io.File

/**
 * Decrypts a payload for the chat in [directory], without opening its store. Returns null if the
 * app must show nothing: the payload is outdated, for another user, or of an unknown kind.
 *
 * @throws ChatException `FILE_FAILED` if the key cannot be read.
 */
fun decryptNotification(directory: File, payload: ByteArray): PushNotification? = checked {
    decryptPayload(directory.path, payload)
}
