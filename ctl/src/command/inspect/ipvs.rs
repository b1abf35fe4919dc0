//! `lvsctl ipvs`: ipvsadm's commands, for any node of the fleet.

mod config;
pub(crate) mod conns;
mod list;
pub(crate) mod merge_director_tables;
mod node_selection;
mod save_restore;
mod zero;

commands! {
    /// Inspect IPVS on any node, zero its counters, and save or restore its table.
    Ipvs {
        List(list::List),
        Stats(list::Stats),
        Rate(list::Rate),
        Conns(conns::Conns),
        Timeouts(config::Timeouts),
        Daemon(config::Daemon),
        Zero(zero::Zero),
        Save(save_restore::Save),
        Restore(save_restore::Restore),
    }
}
