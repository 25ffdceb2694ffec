//! Starts tasks with one copy of tokio's task code.
//!
//! tokio compiles that code again for each type of future or closure. These functions box their
//! argument first. Use tokio's own for a task that each message or stream starts, or whose handle
//! is needed.

use std::any::Any;

use futures_util::future::BoxFuture;
use tokio::task::{JoinError, JoinHandle};

type AnyResult = Box<dyn Any + Send>;

/// Runs a future as a detached task.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    spawn_boxed(Box::pin(task));
}

fn spawn_boxed(task: BoxFuture<'static, ()>) {
    tokio::spawn(task);
}

/// Runs a function on a thread that may block. It starts when the future is first polled.
///
/// # Errors
/// When the function panics, or the runtime stops before it runs.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let result = spawn_blocking_boxed(Box::new(|| Box::new(work()))).await?;
    Ok(*result.downcast().expect("the function has returned a T"))
}

fn spawn_blocking_boxed(work: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
    tokio::task::spawn_blocking(work)
}
