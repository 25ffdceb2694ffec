package dev.carillon.conformance;

import static android.app.ActivityManager.RunningAppProcessInfo.IMPORTANCE_FOREGROUND;
import static android.app.ActivityManager.RunningAppProcessInfo.IMPORTANCE_SERVICE;
import static org.robolectric.Shadows.shadowOf;

import android.app.Activity;
import android.app.ActivityManager;
import android.app.Application;
import android.content.ContentProvider;
import android.content.ContentValues;
import android.database.Cursor;
import android.database.MatrixCursor;
import android.net.Uri;
import android.os.Handler;
import android.os.Looper;
import android.os.ParcelFileDescriptor;
import android.provider.OpenableColumns;
import java.io.File;
import java.io.FileNotFoundException;
import java.io.PrintStream;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.Test;
import org.junit.runner.JUnitCore;
import org.junit.runner.Result;
import org.junit.runner.RunWith;
import org.robolectric.Robolectric;
import org.robolectric.RobolectricTestRunner;
import org.robolectric.RuntimeEnvironment;
import org.robolectric.android.controller.ActivityController;
import org.robolectric.annotation.Config;

/** Runs the Kotlin runner in Android 14. Robolectric starts Android only for a test of JUnit. */
@RunWith(RobolectricTestRunner.class)
@Config(sdk = 34, manifest = Config.NONE)
public class AndroidRunner {
    private static final Duration LOOPER_STEP = Duration.ofMillis(20);
    private static final String PROTOCOL_OUTPUT = "carillon.output";

    private ActivityController<Activity> activity;

    public static void main(String[] arguments) {
        // Robolectric logs to stdout. Its class loader shares no static field of this class.
        System.getProperties().put(PROTOCOL_OUTPUT, System.out);
        System.setOut(System.err);
        Result result = new JUnitCore().run(AndroidRunner.class);
        result.getFailures().forEach(failure -> System.err.println(failure.getTrace()));
        System.exit(result.wasSuccessful() ? 0 : 1);
    }

    @Test
    public void serve() throws Exception {
        System.setOut((PrintStream) System.getProperties().remove(PROTOCOL_OUTPUT));
        Application application = RuntimeEnvironment.getApplication();
        Robolectric.buildContentProvider(Files.class).create("files");
        Handler main = new Handler(Looper.getMainLooper());
        AndroidPlatform platform = new AndroidPlatform(application, isInForeground ->
                CompletableFuture.runAsync(() -> setForeground(application, isInForeground), main::post).join());
        CompletableFuture<Void> served =
                CompletableFuture.runAsync(() -> RunnerKt.serve(platform), task -> new Thread(task).start());
        // Robolectric's main looper and its clock advance only when they are told to.
        while (!served.isDone()) {
            Thread.sleep(LOOPER_STEP.toMillis());
            shadowOf(Looper.getMainLooper()).idleFor(LOOPER_STEP);
        }
        served.join();
    }

    /** Starts or stops the app's activity, and gives the process the importance that Android would. */
    private void setForeground(Application application, boolean isInForeground) {
        var process = new ActivityManager.RunningAppProcessInfo(
                application.getPackageName(), android.os.Process.myPid(), null);
        process.importance = isInForeground ? IMPORTANCE_FOREGROUND : IMPORTANCE_SERVICE;
        shadowOf(application.getSystemService(ActivityManager.class)).setProcesses(List.of(process));
        if (isInForeground) {
            activity = Robolectric.buildActivity(Activity.class).create().start().resume();
        } else if (activity != null) {
            activity.pause().stop().destroy();
            activity = null;
        }
    }

    /** Serves the file at PATH as content://files/PATH?type=TYPE, as a photo picker would. */
    public static class Files extends ContentProvider {
        @Override
        public boolean onCreate() {
            return true;
        }

        @Override
        public ParcelFileDescriptor openFile(Uri uri, String mode) throws FileNotFoundException {
            return ParcelFileDescriptor.open(new File(uri.getPath()), ParcelFileDescriptor.MODE_READ_ONLY);
        }

        @Override
        public String getType(Uri uri) {
            return uri.getQueryParameter("type");
        }

        @Override
        public Cursor query(Uri uri, String[] columns, String selection, String[] arguments, String order) {
            MatrixCursor cursor = new MatrixCursor(new String[] {OpenableColumns.DISPLAY_NAME});
            cursor.addRow(new Object[] {uri.getLastPathSegment()});
            return cursor;
        }

        @Override
        public Uri insert(Uri uri, ContentValues values) {
            throw new UnsupportedOperationException();
        }

        @Override
        public int delete(Uri uri, String selection, String[] arguments) {
            throw new UnsupportedOperationException();
        }

        @Override
        public int update(Uri uri, ContentValues values, String selection, String[] arguments) {
            throw new UnsupportedOperationException();
        }
    }
}
