//! Released names that are no longer in use. Each module here is re-exported by the module that it is named after.

pub(crate) mod api_authorization {
    #[doc(hidden)]
    pub use crate::api::authorization::Authorization as Authority;
}

pub(crate) mod api {
    #[doc(hidden)]
    pub use {
        crate::api::{control_service as control, peer_service as peer},
        crate::released_paths::in_api::*,
        crate::status::ipvs_table as table,
        crate::ui as page,
    };
}

pub(crate) mod controllers_director_ranking {
    #[doc(hidden)]
    pub use crate::released_paths::tasks::run_director_ranking as run;
}

pub(crate) mod controllers_hash_scheduler_sync {
    #[doc(hidden)]
    pub use crate::controllers::hash_scheduler_sync::handle_order_request as told;
}

pub(crate) mod controllers_uplinks {
    #[doc(hidden)]
    pub use crate::released_paths::tasks::run_uplink_probes as run;
}

pub(crate) mod controllers_vip_handover {
    #[doc(hidden)]
    pub use crate::controllers::vip_handover::{Trigger as Wish, move_vips as to};
}

pub(crate) mod crash_guard {
    #[doc(hidden)]
    pub use crate::crash_guard::{SharedMemory as Page, wait_for_previous_guard as wait_for_old};
}

pub(crate) mod discovery_push_queue {
    #[doc(hidden)]
    pub use crate::discovery::push_queue::{PushQueues as Pushed, PushedPool as Said};
}

pub(crate) mod discovery_warnings {
    #[doc(hidden)]
    pub use crate::discovery::warnings::SourceWarnings as Remarks;
}

pub(crate) mod doctor {
    #[doc(hidden)]
    pub use crate::doctor::listen_addresses as listen;
}

pub(crate) mod external_clients_delivery_failures {
    #[doc(hidden)]
    pub use crate::external_clients::delivery_failures::DeliveryFailures as Undelivered;
}

pub(crate) mod external_clients_etcd {
    #[doc(hidden)]
    pub use crate::external_clients::etcd::EtcdClient as Members;
}

pub(crate) mod external_clients_http_exchange {
    #[doc(hidden)]
    pub use crate::external_clients::http_exchange::{
        BodyLimit as Extent, HttpResponse as Answer, percent_encode as encoded,
    };
}

pub(crate) mod external_clients_tls {
    #[doc(hidden)]
    pub use crate::external_clients::tls::HandshakeError as Unencrypted;
}

pub(crate) mod fleet_clone_detection {
    #[doc(hidden)]
    pub use crate::fleet::membership::clone_detection::CloneDetector as Roster;
}

pub(crate) mod fleet_leader_forwarding {
    #[doc(hidden)]
    pub use crate::fleet::calls::leader_forwarding::CallContext as Errand;
}

pub(crate) mod fleet_node_status {
    #[doc(hidden)]
    pub use crate::fleet::reports::node_status::NodeResponses as Answers;
}

pub(crate) mod fleet_removal_detection {
    #[doc(hidden)]
    pub use crate::fleet::membership::removal_detection::{
        MembershipCheck as Inquiry, MembershipState as Belonging, NonMember as Outcast,
        NonMemberKind as OutcastKind,
    };
}

pub(crate) mod fleet_timeouts {
    #[doc(hidden)]
    pub use crate::fleet::calls::timeouts::Timeouts as Pace;
}

pub(crate) mod fleet {
    #[doc(hidden)]
    pub use {
        crate::discovery::{push_queue as pushed, warnings as remarks},
        crate::external_clients::delivery_failures as undelivered,
        crate::fleet::calls::{
            call_error, leader_forwarding, leader_forwarding as leader, peer_authentication,
            peer_authentication as judge, timeouts, timeouts as pace,
        },
        crate::fleet::changes::{audit, audit as acts, served_state},
        crate::fleet::local::{failback_handle, failover_readiness, local_service_health},
        crate::fleet::membership::{
            clone_detection, clone_detection as roster, removal_detection,
            removal_detection as belonging, voter_shutdown_notices,
        },
        crate::fleet::reports::{
            failure_impact, fleet_service_health, node_status, node_status as answers,
            status_report_store, status_reports,
        },
        crate::pki::ca_replacement as authorities,
        crate::released_paths::in_fleet::{context, levels},
        crate::status::diagnostics as portrait,
        crate::transport::rate_limit as tries,
        crate::ui::sessions as door,
    };
}

pub(crate) mod health_probe_server {
    #[doc(hidden)]
    pub use crate::health::probe_server::handle_probe_request as answer;
}

pub(crate) mod health_track {
    #[doc(hidden)]
    pub use crate::released_paths::tracking::run;
}

pub(crate) mod health_track_results {
    #[doc(hidden)]
    pub use crate::released_paths::tracking::Tracked;
}

pub(crate) mod health {
    #[doc(hidden)]
    pub use crate::health::{
        AllowedPrograms as Allowed, CheckResources as Means, probe_server as agent,
        standby_probing as opinion,
    };
}

pub(crate) mod lease {
    #[doc(hidden)]
    pub use {
        crate::lease::{
            FilterFault as Ungated, LeaseCommand as Order, LeaseStatus as Outlook,
            RealTimeHandle as Favoured, remove_egress_filters as remove_gates,
        },
        crate::transport::lease_hmac::LeaseKey,
    };
}

pub(crate) mod root {
    #[doc(hidden)]
    pub use {crate::crash_guard as guard, crate::released_paths::*};
}

pub(crate) mod metrics_endpoint {
    #[doc(hidden)]
    pub use crate::metrics::endpoint::{Endpoint as Page, EndpointError as PageError};
}

pub(crate) mod metrics {
    #[doc(hidden)]
    pub use crate::metrics::{endpoint as page, scrape_targets as targets};
}

pub(crate) mod node_sandbox_paths {
    #[doc(hidden)]
    pub use crate::node::sandbox_paths::hidden_path_hint as why;
}

pub(crate) mod node {
    #[doc(hidden)]
    pub use {
        crate::health::track::results as tracked,
        crate::node::{
            listening_sockets as listeners, owned_kernel_objects as owned, sandbox_paths as hidden,
        },
        crate::pki::{key_store as keys, lease_keyring as lease_ring},
    };
}

pub(crate) mod notify_hooks {
    #[doc(hidden)]
    pub use crate::notify::hooks::{Sink as Way, Subscriber as Ear};
}

pub(crate) mod pki_ca_replacement {
    #[doc(hidden)]
    pub use crate::pki::ca_replacement::rotation_progress_by_member as said;
}

pub(crate) mod pki_join_token {
    #[doc(hidden)]
    pub use crate::pki::join_token::{InvalidToken as NoTicket, JoinToken as Ticket};
}

pub(crate) mod pki_key_store {
    #[doc(hidden)]
    pub use crate::pki::key_store::{
        CertificateBundle as Papers, KeyStore as Keys, WEB_UI_DIR as PAGE,
    };
}

pub(crate) mod pki_lease_keyring {
    #[doc(hidden)]
    pub use crate::pki::lease_keyring::LeaseKeyring as LeaseRing;
}

pub(crate) mod raft_applied_index {
    #[doc(hidden)]
    pub use crate::raft::applied_index::AppliedIndex as Seen;
}

pub(crate) mod raft_initial_log {
    #[doc(hidden)]
    pub use crate::raft::initial_log::bootstrap_store as found_in;
    #[doc(hidden)]
    pub use crate::released_paths::wrappers::{bootstrap, bootstrap as found};
}

pub(crate) mod raft_storage {
    #[doc(hidden)]
    pub use crate::raft::storage::LogMetadata as Outline;
}

pub(crate) mod raft {
    #[doc(hidden)]
    pub use crate::raft::{Directive as Verdict, NotifyLease as TellLease, initial_log as start};
}

pub(crate) mod reconcile {
    #[doc(hidden)]
    pub use {
        crate::reconcile::{KERNEL_EVENT_CAPACITY as NEWS, ReorderRequest as PutBack},
        crate::released_paths::seen,
    };
}

pub(crate) mod scripts {
    #[doc(hidden)]
    pub use crate::scripts::config_errors as refused;
}

pub(crate) mod setup_machine_config {
    #[doc(hidden)]
    pub use crate::setup::machine_config::MachineOptions as Said;
}

pub(crate) mod setup {
    #[doc(hidden)]
    pub use crate::setup::{initial_ca as authority, machine_config as machine};
}

pub(crate) mod status_diagnostics {
    #[doc(hidden)]
    pub use crate::status::diagnostics::Diagnostics as Portrait;
}

pub(crate) mod status {
    #[doc(hidden)]
    pub use crate::status::add_non_member_warning as cast_out;
}

pub(crate) mod telemetry_trace_buffer {
    #[doc(hidden)]
    pub use crate::telemetry::trace_buffer::TraceBuffer as Memory;
}

pub(crate) mod telemetry {
    #[doc(hidden)]
    pub use {
        crate::metrics,
        crate::metrics::endpoint as page,
        crate::telemetry::{
            LogBuffer as Recent, MAX_SERIES as MOST_SERIES, trace_buffer as memory,
        },
    };
}

pub(crate) mod tls_certificate_info {
    #[doc(hidden)]
    pub use crate::tls::certificate_info::{CertificateInfo as Shown, TrustedCa as Known};
}

pub(crate) mod tls_expiry {
    #[doc(hidden)]
    pub use crate::tls::expiry::Expiry as Ending;
}

pub(crate) mod tls {
    #[doc(hidden)]
    pub use {
        crate::tls::credentials::{Credentials, TlsError},
        crate::tls::peer_identity::{Peer, PeerError, PeerKind, SERVER_NAME},
        crate::transport::dial::Connector,
    };
}

pub(crate) mod transport_dial {
    #[doc(hidden)]
    pub use crate::transport::dial::{
        connect_tls as shake_hands, is_untrusted_ca_error as is_by_another_authority,
    };
}

pub(crate) mod transport_incoming_connections {
    #[doc(hidden)]
    pub use crate::transport::incoming_connections::tls_connections as certified;
}

pub(crate) mod transport_rate_limit {
    #[doc(hidden)]
    pub use crate::transport::rate_limit::RateLimiter as Tries;
}

pub(crate) mod ui_certificate {
    #[doc(hidden)]
    pub use crate::ui::certificate::{CertificateError as BrowsersError, UiCertificate as Shown};
}

pub(crate) mod ui_sessions {
    #[doc(hidden)]
    pub use crate::ui::sessions::{
        LOGIN_TOKEN_LIFETIME as PATIENCE, Session as Visitor, Sessions as Door,
    };
}

pub(crate) mod ui {
    #[doc(hidden)]
    pub use crate::ui::{ListenError as PageError, UiListener as Page};
}
