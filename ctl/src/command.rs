//! The subcommands of `lvsctl`. Each has a module with its arguments and implementation.
//!
//! To add a command, create a module such as `hello.rs` in one of the folders, and add `Hello(inspect::hello::Hello)`
//! below. Then list its RPCs in `access/auth/rpcs_per_command.rs` and its group in `args/help.rs`, and regenerate the
//! reference.
//!
//! ```text
//! /// Description for `lvsctl --help`.
//! #[derive(Debug, clap::Args)]
//! pub(crate) struct Hello {}
//!
//! impl Hello {
//!     pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
//!         // Validate the input, get `options.client()?`, make the call, then `format_output`.
//!     }
//! }
//! ```

/// Defines an enum of subcommands whose `run` dispatches to each variant's `run`.
macro_rules! commands {
    ($(#[$about:meta])* $list:ident { $($(#[$attribute:meta])* $name:ident($command:ty),)* }) => {
        $(#[$about])*
        #[derive(Debug, clap::Subcommand)]
        pub(crate) enum $list {
            $($(#[$attribute])* $name($command),)*
        }

        impl $list {
            pub(crate) async fn run(
                self,
                options: &crate::options::Options,
            ) -> Result<crate::output::Outcome, crate::error::Failure> {
                match self {
                    $(Self::$name(command) => command.run(options).await,)*
                }
            }
        }
    };
}

mod access;
mod changes;
mod completion;
mod consent;
mod duration;
mod inspect;
mod interop;
mod objects;
mod operations;
mod poll_delay;
mod time_range;

// In the order of the reference.
commands! {
    Command {
        Lint(changes::lint::Lint),
        Simulate(changes::simulate::Simulate),
        Plan(changes::plan::Plan),
        Apply(changes::apply::Apply),
        Confirm(changes::confirm::Confirm),
        Get(changes::get::Get),
        Edit(changes::edit::Edit),
        Diff(changes::diff::Diff),
        Rollback(changes::rollback::Rollback),
        #[command(subcommand)]
        Pool(objects::pool::Pool),
        #[command(subcommand)]
        Service(objects::service::Service),
        #[command(subcommand)]
        Realserver(objects::realserver::Realserver),
        Drain(operations::drain::Drain),
        Undrain(operations::drain::Undrain),
        Override(operations::overrides::Override),
        Status(inspect::status::Status),
        Top(inspect::top::Top),
        Open(inspect::open_ui::Open),
        Snmp(interop::snmp::Snmp),
        Explain(inspect::explain::Explain),
        Probe(inspect::probe::Probe),
        Doctor(inspect::doctor::Doctor),
        #[command(subcommand)]
        Debug(inspect::debug::Debug),
        #[command(subcommand)]
        Ipvs(inspect::ipvs::Ipvs),
        #[command(subcommand)]
        Node(operations::node::Node),
        #[command(subcommand)]
        Token(access::token::Token),
        #[command(subcommand)]
        Ca(access::ca::Ca),
        #[command(subcommand)]
        Operator(access::operator::Operator),
        Failover(operations::failover::Failover),
        #[command(subcommand)]
        Vip(objects::vip::Vip),
        #[command(subcommand)]
        Fleet(objects::fleet::Fleet),
        #[command(subcommand)]
        Import(interop::import::Import),
        #[command(subcommand)]
        Export(interop::export::Export),
        #[command(subcommand)]
        Snapshot(changes::snapshot::Snapshot),
        #[command(subcommand)]
        Upgrade(operations::upgrade::Upgrade),
        History(changes::history::History),
        Trace(inspect::trace::Trace),
        Events(inspect::events::Events),
        #[command(subcommand)]
        Auth(access::auth::Auth),
        Login(access::login::Login),
        #[command(subcommand)]
        Context(access::context::Context),
        Completion(completion::Completion),
        Version(inspect::version::Version),
    }
}
