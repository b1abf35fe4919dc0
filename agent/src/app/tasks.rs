//! Spawns the agent's tasks, and reports which one has exited.

use std::io;
use std::thread;

use futures_util::FutureExt as _;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};

use super::error::{AppError, system_error};

/// The name and result of a task that has finished.
pub(super) type TaskExit = (&'static str, Result<(), AppError>);

/// Spawns tasks, each with a name for error messages.
pub(super) struct Spawner<'a>(pub(super) &'a mut JoinSet<TaskExit>);

impl Spawner<'_> {
    pub(super) fn spawn_task(
        &mut self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_fallible_task(name, async move {
            future.await;
            Ok::<_, AppError>(())
        });
    }

    pub(super) fn spawn_fallible_task<E: Into<AppError>>(
        &mut self,
        name: &'static str,
        future: impl Future<Output = Result<(), E>> + Send + 'static,
    ) {
        // Boxed, so that tokio's task code is compiled once, and not for each type of future.
        self.0.spawn(async move { (name, future.await.map_err(Into::into)) }.boxed());
    }

    /// Spawns a task on a dedicated thread. Intended for light but frequent work, where each subtask would wake a
    /// second worker thread of the shared runtime.
    pub(super) fn spawn_on_own_thread(
        &mut self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let (result_tx, result_rx) = oneshot::channel();
        let run = move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            let result = runtime.map(|runtime| {
                runtime.block_on(future);
                runtime.shutdown_background();
            });
            // The receiver is gone if the agent stopped without waiting for this thread.
            let _waited = result_tx.send(result);
        };
        let thread = thread::Builder::new().name("apart".to_owned()).spawn(run);
        self.spawn_fallible_task(name, async move {
            let spawn_error = system_error(format!("start a thread for {name}"));
            match (thread, result_rx.await) {
                (Err(error), _) | (Ok(_), Ok(Err(error))) => Err(spawn_error(error)),
                (Ok(_), Ok(Ok(()))) => Ok(()),
                (Ok(_), Err(_)) => Err(AppError::Ended { part: name }),
            }
        });
    }
}

pub(super) fn task_exit_error(exit: Option<Result<TaskExit, JoinError>>) -> AppError {
    match exit {
        Some(Ok((_, Err(error)))) => error,
        Some(Ok((part, Ok(())))) => AppError::Ended { part },
        Some(Err(error)) => AppError::System {
            doing: "continue after a panic".to_owned(),
            source: io::Error::other(error),
        },
        None => AppError::Ended { part: "everything" },
    }
}
