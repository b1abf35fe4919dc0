//! `lvsctl pool`.

mod list;

use super::edit_object_fields::{Add, POOL, Remove, Set};
use super::key_help::key_help;
use crate::error::Failure;
use crate::options::Options;
use crate::output::Outcome;

const EXAMPLES: &str = "\
Examples:
  lvsctl pool list api
  lvsctl pool add api check.kind=tcp
  lvsctl realserver add 192.168.3.4:8080 --pool api
  lvsctl service add api vip=web port=8080 pool=api
  lvsctl pool set api slow_start=30s";

/// List, add, change or remove pools.
#[derive(Debug, clap::Subcommand)]
#[command(after_help = EXAMPLES)]
pub(crate) enum Pool {
    /// List the pools' real servers, with their source and state.
    List(list::List),
    /// Add a pool, with keys as in the document.
    #[command(after_long_help = key_help("Pool", "lvsctl pool add api check.kind=tcp"))]
    Add(Add),
    /// Change keys of a pool.
    #[command(after_long_help = key_help("Pool", "lvsctl pool set api slow_start=30s"))]
    Set(Set),
    /// Remove a pool that no service uses.
    Remove(Remove),
}

impl Pool {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        match self {
            Self::List(list) => list.run(options).await,
            Self::Add(add) => add.run(POOL, options).await,
            Self::Set(set) => set.run(POOL, options).await,
            Self::Remove(remove) => remove.run(POOL, options).await,
        }
    }
}
