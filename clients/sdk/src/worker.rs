//! The thread that runs the engine, so that SQLite never blocks the runtime.
//!
//! Its queue is bounded by its senders: each command has a caller that waits, each request has one
//! response, and events need a permit.
//!
//! The engine has the chat's state and its store. The thread takes jobs from the queue: commands of
//! the app, and inputs from the network. It runs each batch as a turn, which is one transaction.
//! Only after the commit does it answer the commands, and start the effects, the engine's work for
//! the network. [`Worker`] is the handle that all public types use.

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant, SystemTime};

use carillon_client::{ChatRequest, Event};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

use crate::diff::Keyed;
use crate::engine::{Engine, Input, Now, ViewId};
use crate::error::{Error, Result};
use crate::files::{Copied, FileKind, Files};
use crate::model::{NewFile, Progress, PushStatus, Status};
use crate::network::{self, Cluster, Network, Registration};
use crate::options::Options;
use crate::push::{self, PushFiles};
use crate::store::Store;
use crate::updates::{Reader, Snapshot, Updates};

/// Maximum number of jobs in one transaction. More jobs share a commit, but delay their replies.
const JOBS_PER_TURN_MAX: usize = 256;
/// Minimum time between two transactions for the messages of rooms and large groups: one frame.
const GATHERING_INTERVAL: Duration = Duration::from_millis(16);
/// How long a sign-out waits for the cluster to delete the push target.
const SIGN_OUT_WAIT_MAX: Duration = Duration::from_secs(5);

/// Answers a command after the turn, with its own result or the turn's error.
type Reply = Box<dyn FnOnce(Result<()>)>;
/// Runs a command, unless the turn could not begin. Also returns an error of the store.
type Command = Box<dyn FnOnce(Result<&mut Engine>) -> (Reply, Result<()>) + Send>;

enum Job {
    Command(Command),
    /// An event holds a permit of its session until the engine has handled it. Without a free
    /// permit, the session reads the inbox later.
    Input(Input, Option<OwnedSemaphorePermit>),
    CloseView(ViewId),
    Close,
}

impl Job {
    fn is_timeline_message(&self) -> bool {
        matches!(self, Self::Input(Input::Event(_, event), _) if matches!(**event, Event::TimelineMessage(_)))
    }
}

/// Returns the jobs of one turn. While all are timeline messages, it waits for more until `until`.
/// Such messages come from rooms and large groups, and can be too many for one transaction each.
fn gather(first: Option<Job>, queue: &mpsc::Receiver<Job>, until: Instant) -> Vec<Job> {
    let mut jobs = Vec::from_iter(first);
    while jobs.len() < JOBS_PER_TURN_MAX
        && jobs.last().is_some_and(Job::is_timeline_message)
        && let Ok(job) = queue.recv_timeout(until.saturating_duration_since(Instant::now()))
    {
        jobs.push(job);
    }
    let room = JOBS_PER_TURN_MAX - jobs.len();
    jobs.extend(queue.try_iter().take(room));
    jobs
}

/// The handle of the thread. The thread ends when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Worker(Arc<Shared>);

struct Shared {
    user: String,
    device: String,
    directory: PathBuf,
    runtime: Handle,
    cluster: Arc<Cluster>,
    files: Files,
    jobs: mpsc::Sender<Job>,
    status: watch::Receiver<Status>,
    progress: watch::Receiver<Progress>,
    registration: Arc<Registration>,
    /// Its sender is dropped when the thread has released the store.
    running: watch::Receiver<()>,
    last_view: AtomicU64,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // The thread may have ended.
        let _ = self.jobs.send(Job::Close);
    }
}

impl Worker {
    pub(crate) async fn start(options: Options) -> Result<Self> {
        options.limits.check()?;
        let runtime = Handle::try_current()
            .map_err(|_| Error::invalid("there is no tokio runtime; open the chat within one"))?;
        let (opened, worker) = oneshot::channel();
        let thread = std::thread::Builder::new().name("carillon".to_owned());
        let spawned = thread.spawn(move || match Thread::open(options, runtime) {
            Ok((thread, worker)) => {
                // If the caller has stopped waiting, the dropped handle closes the chat.
                drop(opened.send(Ok(worker)));
                thread.run();
            }
            Err(error) => drop(opened.send(Err(error))),
        });
        spawned.map_err(|error| Error::store(format!("its thread did not start: {error}")))?;
        worker.await.map_err(|_| Error::closed("chat"))?
    }

    pub(crate) fn user(&self) -> &str {
        &self.0.user
    }

    pub(crate) fn device(&self) -> &str {
        &self.0.device
    }

    pub(crate) fn endpoint(&self) -> String {
        self.0.cluster.endpoint.lock().clone()
    }

    pub(crate) fn status(&self) -> &watch::Receiver<Status> {
        &self.0.status
    }

    pub(crate) fn progress(&self) -> &watch::Receiver<Progress> {
        &self.0.progress
    }

    pub(crate) fn set_active(&self, is_active: bool) {
        self.0.cluster.is_active.send_replace(is_active);
    }

    pub(crate) fn push_status(&self) -> PushStatus {
        self.0.registration.status()
    }

    /// Changes the files of the push target. Unless the chat is offline, waits for the first attempt
    /// to tell the cluster.
    pub(crate) async fn change_push_target(
        &self,
        write: impl FnOnce(&PushFiles) -> Result<()> + Send + 'static,
    ) -> Result<PushStatus> {
        let registration = self.0.registration.clone();
        // The write runs as a command, because the thread then has the store's lock and may block.
        let change = self.run(move |_| registration.change(write)).await?;
        let (registration, mut progress) = (self.0.registration.clone(), self.0.progress.clone());
        self.spawn(async move {
            let is_offline = |now: &Progress| matches!(now.status, Status::Offline { .. });
            tokio::select! {
                status = registration.attempted(change) => Ok(status),
                _ = async { progress.wait_for(is_offline).await.is_ok() } => Ok(registration.status()),
            }
        })
        .await
    }

    /// Deletes the push target, closes the chat, and deletes its files. Continues if the caller
    /// stops waiting. Returns whether the cluster has no target of the chat.
    pub(crate) async fn sign_out(&self) -> Result<bool> {
        let worker = self.clone();
        let signed_out = self.0.runtime.spawn(async move { worker.erase().await });
        signed_out.await.map_err(|_| Error::closed("chat"))?
    }

    async fn erase(&self) -> Result<bool> {
        let registration = self.0.registration.clone();
        let deletion = self.run(move |_| registration.change(PushFiles::delete));
        let attempt = self.0.registration.attempted(deletion.await?);
        let status = tokio::time::timeout(SIGN_OUT_WAIT_MAX, attempt).await;
        self.close().await;
        let store = Store::new(&self.0.directory, &self.0.user);
        let erased = tokio::task::spawn_blocking(move || store.erase(&push::FILE_NAMES));
        erased.await.map_err(|_| Error::closed("chat"))??;
        Ok(matches!(status, Ok(PushStatus::Absent)))
    }

    /// Runs a command. The result comes after its transaction, when the views show it.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        command: impl FnOnce(&mut Engine) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (sender, answer) = oneshot::channel();
        self.post(Job::Command(Box::new(move |engine| {
            let result = engine.and_then(command);
            // Only a failure of the store fails the whole turn. Any other error is this command's
            // own.
            let failure = result
                .as_ref()
                .err()
                .filter(|error| error.reason == Error::STORE_FAILED);
            let failure = failure.cloned().map_or(Ok(()), Err);
            // The caller may have stopped waiting.
            (
                Box::new(|turn| drop(sender.send(turn.and(result)))),
                failure,
            )
        })));
        answer.await.map_err(|_| Error::closed("chat"))?
    }

    pub(crate) async fn open<T: Send + Sync + 'static, S: Send + Sync + 'static>(
        &self,
        open: impl FnOnce(&mut Engine, ViewId) -> Result<Reader<T, S>> + Send + 'static,
    ) -> Result<Arc<View<T, S>>> {
        let id = self.0.last_view.fetch_add(1, Ordering::Relaxed);
        // Created first, so that a cancelled call closes the view, too.
        let guard = ViewGuard {
            worker: self.clone(),
            id,
        };
        let reader = self.run(move |engine| open(engine, id)).await?;
        Ok(Arc::new(View { guard, reader }))
    }

    pub(crate) async fn call<R: ChatRequest>(&self, request: R) -> Result<R::Response> {
        let cluster = self.0.cluster.clone();
        self.spawn(async move {
            match cluster.call(request).await {
                Ok(response) => Ok(response),
                Err(error) => Err(cluster.explain(error).await),
            }
        })
        .await
    }

    pub(crate) async fn download(&self, url: &str) -> Result<PathBuf> {
        if !self.0.files.cache_path(url)?.exists() {
            // The user's own file is in the outbox, or has reached the cache when this turn ends.
            let address = url.to_owned();
            let copy = self.run(move |engine| Ok(engine.outbox_copy(&address)));
            if let Ok(Some(path)) = copy.await {
                return Ok(path);
            }
        }
        let (cluster, files, url) = (self.0.cluster.clone(), self.0.files.clone(), url.to_owned());
        self.spawn(async move { network::download(&cluster, files, url).await })
            .await
    }

    pub(crate) async fn save_file(
        &self,
        source: PathBuf,
        name: String,
        directory: PathBuf,
    ) -> Result<PathBuf> {
        let save = move || crate::files::save(&source, &name, &directory);
        let saved = self.0.runtime.spawn_blocking(save);
        saved.await.map_err(|_| Error::closed("chat"))?
    }

    pub(crate) async fn copy_file(&self, file: NewFile, kind: FileKind) -> Result<Copied> {
        let files = self.0.files.clone();
        let copied = self
            .0
            .runtime
            .spawn_blocking(move || files.copy(file, kind));
        copied.await.map_err(|_| Error::closed("chat"))?
    }

    pub(crate) async fn close(&self) {
        self.post(Job::Close);
        // It only ever returns the error that the sender is gone.
        let _ = self.0.running.clone().changed().await;
    }

    /// Runs a task on the chat's runtime, until the chat closes or the caller stops waiting.
    pub(crate) async fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (mut sender, answer) = oneshot::channel();
        let mut running = self.0.running.clone();
        self.0.runtime.spawn(async move {
            tokio::select! {
                biased;
                _ = running.changed() => {}
                () = sender.closed() => {}
                result = task => drop(sender.send(result)),
            }
        });
        answer.await.map_err(|_| Error::closed("chat"))?
    }

    fn post(&self, job: Job) {
        // If the thread has ended, the dropped job tells its caller.
        let _ = self.0.jobs.send(job);
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Worker");
        fields
            .field("user", &self.0.user)
            .field("device", &self.0.device)
            .finish_non_exhaustive()
    }
}

/// The app's end of a view.
#[derive(Debug)]
pub(crate) struct View<T, S> {
    guard: ViewGuard,
    reader: Reader<T, S>,
}

/// Closes a view when it is dropped.
#[derive(Debug)]
struct ViewGuard {
    worker: Worker,
    id: ViewId,
}

impl Drop for ViewGuard {
    fn drop(&mut self) {
        self.worker.post(Job::CloseView(self.id));
    }
}

impl<T: Keyed, S: Clone + PartialEq> View<T, S> {
    pub(crate) fn worker(&self) -> &Worker {
        &self.guard.worker
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot<T, S>> {
        self.reader.borrow().clone()
    }

    pub(crate) fn updates(&self) -> Updates<T, S> {
        Updates::new(self.reader.clone())
    }

    pub(crate) async fn run<R: Send + 'static>(
        &self,
        command: impl FnOnce(&mut Engine, ViewId) -> Result<R> + Send + 'static,
    ) -> Result<R> {
        let id = self.guard.id;
        self.worker().run(move |engine| command(engine, id)).await
    }

    pub(crate) fn close(&self) {
        self.worker().post(Job::CloseView(self.guard.id));
    }
}

struct Thread {
    engine: Engine,
    network: Network,
    jobs: mpsc::Receiver<Job>,
    started_at: Instant,
    running: watch::Sender<()>,
}

impl Thread {
    fn open(options: Options, runtime: Handle) -> Result<(Self, Worker)> {
        let (engine, status) = Engine::open(&options, rand::random())?;
        let cache_bytes_max = options.limits.file_cache_bytes_max;
        let files = Files::open(&options.directory, cache_bytes_max, &engine.outbox_files())?;

        let user = options.user.clone();
        let device = options.device.as_deref().unwrap_or(engine.device());
        let device = device.to_owned();
        let directory = options.directory.clone();

        // This thread is outside the runtime, which the endpoints need for their channels.
        let entered = runtime.enter();
        let cluster = Arc::new(Cluster::new(options, device.clone())?);
        drop(entered);

        let (sender, jobs) = mpsc::channel();
        let inputs = sender.clone();
        let deliver = Arc::new(move |input, permit| drop(inputs.send(Job::Input(input, permit))));
        let (running, is_running) = watch::channel(());
        let progress = engine.progress();

        // The push target is registered in the background, until the chat closes.
        let registration = Arc::new(Registration::new(PushFiles::new(
            &directory, &user, &device,
        )));
        let registering = registration.clone().run(cluster.clone(), progress.clone());
        let mut closing = is_running.clone();
        runtime.spawn(async move {
            tokio::select! {
                biased;
                _ = closing.changed() => {}
                () = registering => {}
            }
        });

        let thread = Self {
            engine,
            network: Network::new(runtime.clone(), cluster.clone(), files.clone(), deliver),
            jobs,
            started_at: Instant::now(),
            running,
        };
        let shared = Shared {
            user,
            device,
            directory,
            runtime,
            cluster,
            files,
            jobs: sender,
            status,
            progress,
            registration,
            running: is_running,
            last_view: AtomicU64::new(0),
        };
        Ok((thread, Worker(Arc::new(shared))))
    }

    fn run(mut self) {
        // The first turn has no jobs. It lets the engine start to connect.
        let mut jobs = Vec::new();
        let error = loop {
            // The jobs before a `Close` still run. Later ones are dropped, so their callers get
            // `CLOSED`.
            let close_at = jobs.iter().position(|job| matches!(job, Job::Close));
            jobs.truncate(close_at.unwrap_or(jobs.len()));
            match self.turn(jobs) {
                Ok(()) if close_at.is_none() => jobs = self.next_jobs(),
                result => break result.err(),
            }
        };
        if let Some(error) = &error {
            tracing::error!(%error, "chat closed after a failure of its store");
        }
        self.network.execute(crate::engine::Effect::Disconnect);
        drop(self.network);
        self.engine.close(error);
        // This comes last, because it tells `Worker::close` that the store is released.
        drop(self.running);
    }

    /// Waits for jobs, or for the engine's next timer.
    fn next_jobs(&self) -> Vec<Job> {
        // The interval counts from the end of the last turn. So a message after a pause starts its
        // turn at once.
        let until = Instant::now() + GATHERING_INTERVAL;
        let first = match self.engine.wake_at_ms() {
            Some(at_ms) => {
                let wait = Duration::from_millis(at_ms).saturating_sub(self.started_at.elapsed());
                self.jobs.recv_timeout(wait).ok()
            }
            None => self.jobs.recv().ok(),
        };
        gather(first, &self.jobs, until)
    }

    /// Runs one transaction. After an error the engine differs from the store, and must close.
    fn turn(&mut self, jobs: Vec<Job>) -> Result<()> {
        let has_commands = jobs.iter().any(|job| matches!(job, Job::Command(_)));
        let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let now = Now {
            uptime_ms: self.started_at.elapsed().as_millis() as u64,
            unix_ms: since_epoch.as_millis() as i64,
        };

        // A suspended chat touches the store only for a command. This error skips the turn's
        // inputs, and is dropped at the end. They are late inputs, because `suspend` has ended the
        // session and cancelled all requests.
        let mut result = if self.engine.is_suspended() && !has_commands {
            Err(Error::new(Error::STORE_LOCKED, "the chat is suspended"))
        } else {
            self.engine.begin(now, has_commands)
        };

        let mut replies = Vec::new();
        for job in jobs {
            match job {
                Job::Command(command) => {
                    let (reply, stored) = command(result.clone().map(|()| &mut self.engine));
                    replies.push(reply);
                    result = result.and(stored);
                }
                Job::Input(input, _permit) => {
                    result = result.and_then(|()| self.engine.handle(input))
                }
                Job::CloseView(view) => self.engine.close_view(view),
                Job::Close => {}
            }
        }

        // Effects and replies follow the commit.
        let result = result.and_then(|()| self.engine.finish());
        let result = result.map(|effects| {
            effects
                .into_iter()
                .for_each(|effect| self.network.execute(effect))
        });
        replies.into_iter().for_each(|reply| reply(result.clone()));

        // If the store was locked, the turn did not begin, so the engine still matches the store.
        result.or_else(|error| {
            if error.reason == Error::STORE_LOCKED {
                Ok(())
            } else {
                Err(error)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message() -> Job {
        let event = Event::TimelineMessage(Default::default());
        Job::Input(Input::Event(1, Box::new(event)), None)
    }

    #[test]
    fn timeline_messages_share_a_turn_until_another_job_comes() {
        let (sender, queue) = mpsc::sync_channel(0);
        let writer = std::thread::spawn(move || {
            for job in std::iter::repeat_with(message).take(99).chain([Job::Close]) {
                assert!(sender.send(job).is_ok());
            }
            sender
        });
        let until = Instant::now() + Duration::from_secs(600);
        assert_eq!(gather(Some(message()), &queue, until).len(), 101);
        assert!(writer.join().is_ok());
    }
}
