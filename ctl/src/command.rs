//! The subcommands of `lvsctl`. Each has a module with its arguments and implementation.
//!
//! To add a command, create a module such as `hello.rs`, and add `mod hello;` and `Hello(hello::Hello)` below. Then
//! list its RPCs in `auth/rpcs_per_command.rs` and its group in `args/help.rs`, and regenerate the reference.
//!
//! ```text
//! /// Description for `lvsctl --help`.
//! #[derive(Debug, clap::Args)]
//! pub(crate) struct Hello {}
//!
//! impl Hello {
//!     pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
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

mod apply;
mod auth;
mod ca;
mod completion;
mod confirm;
mod conflict_backoff;
mod context;
mod debug;
mod diff;
mod doctor;
mod drain;
mod duration;
mod edit;
mod edit_object_fields;
mod events;
mod explain;
mod export;
mod failover;
mod fleet;
mod get;
mod history;
mod import;
mod ipvs;
mod key_help;
mod lint;
mod login;
mod node;
mod open_ui;
mod operator;
mod overrides;
mod plan;
mod pool;
mod probe;
mod prompt;
mod realserver;
mod rollback;
mod service;
mod simulate;
mod snapshot;
mod snmp;
mod status;
mod submit_revision;
mod token;
mod top;
mod trace;
mod upgrade;
mod version;
mod vip;
mod watch;

// In the order of the reference.
commands! {
    Command {
        Lint(lint::Lint),
        Simulate(simulate::Simulate),
        Plan(plan::Plan),
        Apply(apply::Apply),
        Confirm(confirm::Confirm),
        Get(get::Get),
        Edit(edit::Edit),
        Diff(diff::Diff),
        Rollback(rollback::Rollback),
        #[command(subcommand)]
        Pool(pool::Pool),
        #[command(subcommand)]
        Service(service::Service),
        #[command(subcommand)]
        Realserver(realserver::Realserver),
        Drain(drain::Drain),
        Undrain(drain::Undrain),
        Override(overrides::Override),
        Status(status::Status),
        Top(top::Top),
        Open(open_ui::Open),
        Snmp(snmp::Snmp),
        Explain(explain::Explain),
        Probe(probe::Probe),
        Doctor(doctor::Doctor),
        #[command(subcommand)]
        Debug(debug::Debug),
        #[command(subcommand)]
        Ipvs(ipvs::Ipvs),
        #[command(subcommand)]
        Node(node::Node),
        #[command(subcommand)]
        Token(token::Token),
        #[command(subcommand)]
        Ca(ca::Ca),
        #[command(subcommand)]
        Operator(operator::Operator),
        Failover(failover::Failover),
        #[command(subcommand)]
        Vip(vip::Vip),
        #[command(subcommand)]
        Fleet(fleet::Fleet),
        #[command(subcommand)]
        Import(import::Import),
        #[command(subcommand)]
        Export(export::Export),
        #[command(subcommand)]
        Snapshot(snapshot::Snapshot),
        #[command(subcommand)]
        Upgrade(upgrade::Upgrade),
        History(history::History),
        Trace(trace::Trace),
        Events(events::Events),
        #[command(subcommand)]
        Auth(auth::Auth),
        Login(login::Login),
        #[command(subcommand)]
        Context(context::Context),
        Completion(completion::Completion),
        Version(version::Version),
    }
}
