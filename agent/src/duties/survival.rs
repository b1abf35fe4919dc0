//! Finds out before a failure whether this node would do its part: it tests its links to the other voters, and that it has what a holder needs.
//!
//! *In*: the voters, the document, this machine. *Out*: [`crate::fleet::survival::Survival`].

mod links;
mod needs;

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use self::links::Tester;
use crate::fleet::context::Context;
use crate::fleet::risks::Risks;
use crate::scripts::Runner;

/// Between two tests of the links.
const ROUND: Duration = Duration::from_secs(1);

/// Between two looks at files, and at the other voters.
const LOOK: Duration = Duration::from_secs(5);

/// Runs until `shutdown` turns true.
pub async fn run(context: Context, mut shutdown: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        _ = shutdown.wait_for(|stop| *stop) => {}
        () = test_links(&context) => {}
        () = look_at_machine(&context) => {}
        () = verify_scripts(&context) => {}
        () = count_single_points(&context) => {}
    }
}

async fn test_links(context: &Context) {
    let mut status = context.raft.status.clone();
    while status.wait_for(|status| status.votes()).await.is_ok() {
        let mut tester = Tester::default();
        while status.borrow().votes() {
            let (links, ()) = tokio::join!(tester.round(context), sleep(ROUND));
            context.survival.send_modify(|found| found.links = links);
        }
        context.survival.send_modify(|found| found.links = None);
    }
    std::future::pending::<()>().await;
}

async fn look_at_machine(context: &Context) {
    let mut applied = context.raft.state.clone();
    let mut modules_of = None;
    loop {
        let state = context.applied();
        let revision = state.revision();
        if let Some(own) = state.member(context.identity.id).filter(|own| own.is_director()) {
            // The kernel of a director that is no real server has the table already.
            let known = modules_of.replace(revision) == Some(revision)
                && context.survival.borrow().missing_modules.is_empty();
            let needed = (own.is_real_server() && !known).then(|| context.needed_modules(&state));
            let (config, document) = (context.config.clone(), state.document().clone());
            let found = spawn_blocking(move || {
                (needs::lacks(&config, &document), needed.map(needs::missing))
            });
            if let Ok((lacks, modules)) = found.await {
                context.survival.send_modify(|found| {
                    (found.lacks, found.missing_modules) = (lacks, modules.unwrap_or_default());
                });
            }
        }
        let changed = timeout(LOOK, applied.wait_for(|now| now.state.revision() != revision)).await;
        if changed.is_ok_and(|changed| changed.is_err()) {
            std::future::pending::<()>().await;
        }
    }
}

async fn verify_scripts(context: &Context) {
    let (config, runner) = (&context.config, Runner::below(&context.config.run_dir));
    if config.notify.is_empty() && config.scripts().next().is_none() {
        return std::future::pending().await;
    }
    loop {
        let mut scripts = Vec::from_iter(needs::notify_command(config));
        if config.scripts().next().is_some() {
            let stuck = |_| Some("the script runner does not answer".to_owned());
            scripts.extend(timeout(LOOK, runner.fault()).await.unwrap_or_else(stuck));
        }
        context.survival.send_modify(|found| found.scripts = scripts);
        sleep(LOOK).await;
    }
}

async fn count_single_points(context: &Context) {
    loop {
        sleep(LOOK).await;
        let mut count = None;
        if context.serving.is_in_charge() {
            let (state, voters) = (context.applied(), context.raft.status.borrow().voters.clone());
            let answers =
                context.answers_of(voters.iter().filter_map(|id| state.member(*id).cloned())).await;
            count = Some(
                Risks::of(&state, &voters, &answers).single_points().values().map(Vec::len).sum(),
            );
        }
        context.survival.send_modify(|found| found.single_points = count);
    }
}
