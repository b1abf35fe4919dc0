//! Names and paths of earlier releases. Nothing in this repository uses them.

pub(crate) mod aliases;
mod methods;
pub(crate) mod tasks;
pub(crate) mod tracking;
mod wrappers;

pub use {
    crate::controllers::election_priority as standing,
    crate::controllers::real_server_readiness as report,
    crate::controllers::vip_handover as handover,
    crate::fleet::membership::removal_detection as belonging, crate::node::identity,
    crate::node::owned_kernel_objects as owned, crate::setup::recover,
};

pub mod wire {
    pub mod web;

    pub mod issuer {
        pub use crate::pki::issuer::*;
        pub use crate::tls::fingerprint::{Fingerprint, fingerprint_of, key_of};
    }

    pub mod token {
        pub use crate::pki::join_token::*;
        pub use crate::tls::fingerprint::Pin;
    }

    pub use crate::transport::*;
    pub use {
        crate::external_clients::consul, crate::external_clients::etcd,
        crate::external_clients::http2_executor as tasks,
        crate::external_clients::secret_files as secrets, crate::external_clients::tls as public,
        crate::node::private_file as disk, crate::pki::anonymous_client as stranger,
        crate::tls::certificate_info as shown, crate::tls::credentials as tls,
        crate::tls::expiry as ending, crate::tls::peer_identity as peer,
        crate::transport::incoming_connections as incoming, crate::transport::lease_hmac as seal,
        crate::transport::trailers as trailer, crate::transport::unix_socket as local,
        crate::ui::certificate as browsers,
    };
}

pub mod duties {
    pub use crate::controllers::*;
    pub use {
        crate::controllers::auto_rollback as trial,
        crate::controllers::cluster_event_recorder as lookout,
        crate::controllers::election_priority as standing,
        crate::controllers::failover_trace as takeover,
        crate::controllers::hash_scheduler_sync as order, crate::controllers::membership::run,
        crate::controllers::override_expiry as overrides,
        crate::controllers::real_server_readiness as report,
        crate::controllers::vip_handover as handover, crate::discovery, crate::health,
        crate::health::slow_start, crate::notify::delivery as notifications,
        crate::notify::hooks as notices, crate::pki::lease_key_sync as lease_key,
        crate::pki::renewal as certificate, crate::pki::rotation, crate::service_registration,
        crate::service_registration as publishing,
    };
}

pub mod bootstrap {
    pub use crate::setup::bootstrap::*;
    pub use crate::setup::leave::leave;
}

pub mod failback {
    pub use crate::controllers::failback::run;
    pub use crate::fleet::local::failback_handle::FailbackHandle;
}

pub mod links {
    pub use crate::transport::channels::Channels as Links;
}

pub mod roster {
    pub use crate::fleet::membership::clone_detection::{Claimant as Standing, Roster};
}

pub mod writes {
    pub use crate::fleet::calls::leader_forwarding::{Errand, Leader as Writes};
    pub use crate::fleet::calls::timeouts::Pace;
}

pub mod seen {
    use tokio::sync::watch;

    use crate::raft::Applied;
    pub use crate::raft::applied_index::*;

    /// Records and forwards each state that is not older than the recorded one, until `shutdown` is true.
    pub async fn run(
        seen: Seen,
        mut applied: watch::Receiver<Applied>,
        onward: watch::Sender<Applied>,
        mut shutdown: watch::Receiver<bool>,
    ) {
        loop {
            let next = applied.borrow_and_update().clone();
            if seen.previous_run_applied.is_none_or(|(index, _)| next.state.applied() >= index) {
                // The term is not known here.
                seen.record_applied(next.state.applied(), 0);
                onward.send_replace(next);
            }
            tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return,
                Ok(()) = applied.changed() => {}
            }
        }
    }
}

pub(crate) mod in_api {
    pub mod authority {
        pub use crate::api::authorization::*;
        pub use crate::tls::peer_identity::Caller;
    }

    pub mod context {
        pub use crate::fleet::{
            calls::peer_authentication::Judgement, context::Context,
            reports::node_status::NodeResponses as Answers,
        };
    }

    pub mod overview {
        pub use crate::status::{add_non_member_warning as cast_out, fleet_status as overview};
    }

    pub mod status {
        pub use lvsmesh_kernel::chain;

        pub use crate::fleet::calls::call_error::CallError;
        pub use crate::status::*;
        pub use crate::transport::channels::{one_line, reason};
        pub use crate::transport::trailers::*;
    }
}

pub(crate) mod in_fleet {
    pub mod context {
        pub use crate::fleet::handle::FleetHandle as Context;
        pub use crate::fleet::local::failback_handle::FailbackHandle;
    }

    pub mod levels {
        /// The released type had no public fields or methods.
        #[derive(Clone, Debug, Default)]
        pub struct Levels(());
    }
}
