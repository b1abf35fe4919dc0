//! Starts the parts of the agent, and says which of them has ended.

use std::io;
use std::thread;

use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};

use super::error::{AppError, system};

/// The name and result of a task that has finished.
pub(super) type TaskExit = (&'static str, Result<(), AppError>);

/// Starts tasks, each with the name that an error gives it.
pub(super) struct Spawner<'a>(pub(super) &'a mut JoinSet<TaskExit>);

impl Spawner<'_> {
    pub(super) fn part(
        &mut self,
        name: &'static str,
        part: impl Future<Output = ()> + Send + 'static,
    ) {
        self.0.spawn(async move {
            part.await;
            (name, Ok(()))
        });
    }

    pub(super) fn fallible<E: Into<AppError>>(
        &mut self,
        name: &'static str,
        part: impl Future<Output = Result<(), E>> + Send + 'static,
    ) {
        self.0.spawn(async move { (name, part.await.map_err(Into::into)) });
    }

    /// As [`Self::part`], on a thread of its own. For what does little, but often: beside others each of its tasks would wake a second thread to share the work.
    pub(super) fn apart(
        &mut self,
        name: &'static str,
        part: impl Future<Output = ()> + Send + 'static,
    ) {
        let (end, ended) = oneshot::channel();
        let run = move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            let ran = runtime.map(|runtime| {
                runtime.block_on(part);
                runtime.shutdown_background();
            });
            // Nobody waits any more if the agent had to end without it.
            let _waited = end.send(ran);
        };
        let thread = thread::Builder::new().name("apart".to_owned()).spawn(run);
        self.fallible(name, async move {
            let started = system(format!("start a thread for {name}"));
            match (thread, ended.await) {
                (Err(error), _) | (Ok(_), Ok(Err(error))) => Err(started(error)),
                (Ok(_), Ok(Ok(()))) => Ok(()),
                (Ok(_), Err(_)) => Err(AppError::Ended { part: name }),
            }
        });
    }
}

pub(super) fn why_ended(ended: Option<Result<TaskExit, JoinError>>) -> AppError {
    match ended {
        Some(Ok((_, Err(error)))) => error,
        Some(Ok((part, Ok(())))) => AppError::Ended { part },
        Some(Err(error)) => AppError::System {
            doing: "continue after a panic".to_owned(),
            source: io::Error::other(error),
        },
        None => AppError::Ended { part: "everything" },
    }
}
