//! The commands of `lvsctl`: each has a file here, with its arguments and what it does.
//!
//! For a new command, write such a file, say `hello.rs`, and name it below: `mod hello;` and, in the list, `Hello(hello::Hello)`.
//! Then list the calls that it makes in `auth/command_calls.rs`, and regenerate the reference.
//!
//! ```text
//! /// What `lvsctl --help` says about it.
//! #[derive(Debug, clap::Args)]
//! pub(crate) struct Hello {}
//!
//! impl Hello {
//!     pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
//!         // Read files and check arguments; then `options.client()?`; then ask; then `present` the answer.
//!     }
//! }
//! ```

/// Takes an enum of commands and has each of them run by its own `run`.
macro_rules! commands {
    ($(#[$about:meta])* $list:ident { $($(#[$attribute:meta])* $name:ident($command:ty),)* }) => {
        $(#[$about])*
        #[derive(Debug, clap::Subcommand)]
        pub(crate) enum $list {
            $($(#[$attribute])* $name($command),)*
        }

        impl $list {
            /// Runs the command that the arguments name.
            pub(crate) async fn run(
                self,
                options: &crate::options::Options,
            ) -> Result<crate::output::Done, crate::error::Failure> {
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
mod status;
mod submit_revision;
mod token;
mod top;
mod trace;
mod upgrade;
mod version;
mod vip;
mod watch;

// In the order in which `lvsctl --help` lists them.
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
