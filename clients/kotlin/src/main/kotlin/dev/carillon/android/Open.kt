package dev.carillon.android

import android.app.Activity
import android.app.ActivityManager
import android.app.ActivityManager.RunningAppProcessInfo
import android.app.Application
import android.content.Context
import android.os.Bundle
import android.system.Os
import android.util.Log
import dev.carillon.Chat
import dev.carillon.ChatException
import dev.carillon.ConnectionState
import dev.carillon.Limits
import dev.carillon.PushNotification
import java.io.File
import java.net.URLEncoder
import kotlin.time.Duration.Companion.seconds
import kotlinx.coroutines.delay
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.collectLatest
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.launch

/** The chat stays connected this long in the background: to send, and during a rotation. */
private val BACKGROUND_TIME_MAX = 10.seconds

/** The system's CAs since Android 14, and before. */
private val CA_DIRECTORIES =
    listOf("/apex/com.android.conscrypt/cacerts", "/system/etc/security/cacerts")

/**
 * Like `Chat.open` with a directory, for Android. The store is in the app's private files, which
 * are not backed up: a restored copy would have the id of another device.
 *
 * The chat is active while an activity is started. It suspends after 10 s without one, also if none
 * ever started, and resumes when one starts.
 */
fun Chat.Companion.open(
    context: Context,
    endpoints: List<String>,
    user: String,
    caPem: String? = null,
    zone: String = "",
    limits: Limits = Limits(),
    token: (suspend () -> String)? = null,
): Chat {
    // The native library reads the system's CAs from this variable's directory. `false` keeps a
    // value that the app has set.
    CA_DIRECTORIES.firstOrNull { File(it).isDirectory }
        ?.let { Os.setenv("SSL_CERT_DIR", it, false) }
    val directory = directoryOf(context, user)
    val version = context.packageManager.getPackageInfo(context.packageName, 0).versionName
    val app = listOfNotNull(context.packageName, version).joinToString("/")
    return open(endpoints, user, directory, caPem, "android", app, zone, limits, token).also {
        it.followLifecycle(context.applicationContext as Application)
    }
}

/** Like `decryptNotification` with a directory, for the chat that [open] gives to [user]. */
fun decryptNotification(context: Context, user: String, payload: ByteArray): PushNotification? =
    dev.carillon.decryptNotification(directoryOf(context, user), payload)

private fun directoryOf(context: Context, user: String) =
    File(context.noBackupFilesDir, "carillon-" + URLEncoder.encode(user, "UTF-8"))

/** Whether the user sees the app. Android does not list the activities that have started. */
private fun isVisible(): Boolean {
    val process = RunningAppProcessInfo()
    ActivityManager.getMyMemoryState(process)
    return process.importance == RunningAppProcessInfo.IMPORTANCE_FOREGROUND
}

/**
 * Suspends and resumes the chat with the app, until the chat closes. An active device gets no
 * notifications, so the chat becomes inactive at once, and disconnects only later.
 */
private fun Chat.followLifecycle(application: Application) {
    val activities = StartedActivities()
    application.registerActivityLifecycleCallbacks(activities)
    val following = scope.launch {
        // A new value cancels the block, so a return to the app ends the wait before `suspend`.
        activities.isInForeground.collectLatest { isInForeground ->
            try {
                if (isInForeground == true) {
                    setActive(true)
                    resume()
                } else {
                    // An activity may have started before the chat opened. No callback reports that
                    // one, so this polls until the app is hidden.
                    while (isInForeground == null && isVisible()) delay(BACKGROUND_TIME_MAX)
                    setActive(false)
                    delay(BACKGROUND_TIME_MAX)
                    suspend()
                }
            } catch (error: ChatException) {
                Log.w("Carillon", "cannot suspend or resume the chat", error)
            }
        }
    }
    scope.launch {
        status.first { it.state == ConnectionState.CLOSED }
        application.unregisterActivityLifecycleCallbacks(activities)
        following.cancel()
    }
}

/** Android calls these methods on the main thread. */
private class StartedActivities : Application.ActivityLifecycleCallbacks {
    // A set and no counter: an activity may have started before the chat opened.
    private val started = mutableSetOf<Activity>()

    /** Null until an activity starts or stops. */
    val isInForeground = MutableStateFlow<Boolean?>(null)

    override fun onActivityStarted(activity: Activity) {
        started += activity
        isInForeground.value = true
    }

    override fun onActivityStopped(activity: Activity) {
        started -= activity
        isInForeground.value = started.isNotEmpty()
    }

    override fun onActivityCreated(activity: Activity, savedInstanceState: Bundle?) {}

    override fun onActivityResumed(activity: Activity) {}

    override fun onActivityPaused(activity: Activity) {}

    override fun onActivitySaveInstanceState(activity: Activity, outState: Bundle) {}

    override fun onActivityDestroyed(activity: Activity) {}
}
