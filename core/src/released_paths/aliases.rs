//! Released names that are no longer in use. Each module here is re-exported by the module that it is named after.

pub(crate) mod auto_rollback {
    #[doc(hidden)]
    pub use crate::auto_rollback::{
        CountdownAction as Due, describe_first_regression as shortage,
        describe_regressions as broken, healthy_services_and_groups as well,
    };
}

pub(crate) mod change_preview {
    #[doc(hidden)]
    pub use crate::change_preview::{
        NodePreview as Foreseen, ProjectedState as Ahead, dropped_connections as cut,
        preview_ops as foresee,
    };
}

pub(crate) mod change_trace {
    #[doc(hidden)]
    pub use crate::change_trace::steps_for_revision as story;
}

pub(crate) mod command {
    #[doc(hidden)]
    pub use crate::command::{
        AuditRecord as Act, ConfirmationUpdate as Fate, DynamicWeight as Rating,
        FULL_WEIGHT_TENTHS as WHOLE, SlowStartStep as Share, TentativeChange as Try,
    };
}

pub(crate) mod director_ranking {
    #[doc(hidden)]
    pub use crate::director_ranking::CONFIRM_DELAY as CONFIRM;
}

pub(crate) mod discovery {
    #[doc(hidden)]
    pub use crate::discovery::{
        SafeguardedResult as Taken, Safeguards as Intake, filter_usable_real_servers as usable,
        merge_discovery_result as digest,
    };
}

pub(crate) mod doctor_network {
    #[doc(hidden)]
    pub use crate::doctor::network::vip_conflict_message as lodged;
}

pub(crate) mod doctor {
    #[doc(hidden)]
    pub use crate::doctor::{clocks as times, process_privileges as process};
}

pub(crate) mod document_feature_level {
    #[doc(hidden)]
    pub use crate::document::feature_level::newest_unsupported_key as beyond;
}

pub(crate) mod document {
    #[doc(hidden)]
    pub use {
        crate::document::released_paths::{level, schema},
        crate::document::{
            STRICT_TWO_VOTER_WARNING as STRICT_PAIR, dh_zero_weight_warning as refused_by_dh,
            faults as check,
        },
    };
}

pub(crate) mod events {
    #[doc(hidden)]
    pub use {
        crate::events::{
            Batcher as Rhythm, ClusterSample as Look, FailureTracker as Partners,
            Leadership as Leads, MonitoredComponent as Partner, NodeMonitor as Lookout,
        },
        crate::notify::batching::{BatchAction as Turn, BatchTiming as Patience, Batcher},
    };
}

pub(crate) mod failback {
    #[doc(hidden)]
    pub use crate::failback::{
        FLAP_WINDOW as RELAPSE, MANUAL_MOVE_TIMEOUT as ANNOUNCED, MAX_POLL_GAP as BLIND,
        Observation as Sight, POLL_INTERVAL as LOOK, check_sync_ratio as enough,
    };
}

pub(crate) mod health {
    #[doc(hidden)]
    pub use {
        crate::health::max_detection_time as bound,
        crate::released_paths::{ITS_AGENT, UNPROBED},
    };
}

pub(crate) mod health_probes {
    #[doc(hidden)]
    pub use crate::health_probes::{
        ForwardingPath as Way, HealthView as Opinion, HealthViewTracker as Opinions,
        ProbeScheduler as Rounds, SlowStart as Easing,
    };
}

pub(crate) mod kernel_planner {
    #[doc(hidden)]
    pub use crate::kernel_planner::{
        ExplanationStep as Link, IncrementalPlanner as Placer, ListenAddress as Door,
        PoolExplanation as PoolChains, RealServerAvailability as Standing,
        WeightExplanation as Chain, desired_service_table as wanted, election_rank as standing,
        explain_weights as chains, plan_node as place, real_server_availability as standings,
        required_listen_addresses as doors, service_keys as listened,
        service_keys_by_name as listens, service_names_by_key as named, socket_accepts as takes,
        sorry_pool_activity as on_sorry,
    };
    #[doc(hidden)]
    pub use crate::released_paths::wrappers::{
        needs_table, preferred_directors, preferred_directors as preferred,
    };
}

pub(crate) mod lease_wire {
    #[doc(hidden)]
    pub use crate::lease::wire::RelinquishSender as Speaker;
}

pub(crate) mod lease {
    #[doc(hidden)]
    pub use crate::lease::timing as profile;
}

pub(crate) mod root {
    #[doc(hidden)]
    pub use {
        crate::notify::{hooks as notices, mail_text as letter},
        crate::packet::{arp, ndp},
        crate::pki::{ca_rotation as authorities, join_tokens as tokens, lease_keys, operators},
        crate::released_paths::{check, fault_tolerance, placement, probing},
        crate::{
            auto_rollback as trial, change_preview as foresight, change_trace as trace,
            service_registration as publishing,
        },
    };
}

pub(crate) mod membership {
    #[doc(hidden)]
    pub use crate::membership::{
        MAX_PROMOTION_LAG as CAUGHT_UP, MAX_VOTING_DIRECTORS as MOST_DIRECTORS,
        UnavailableMembers as Away,
    };
}

pub(crate) mod model {
    #[doc(hidden)]
    pub use crate::model::{DocumentDelta as Amendment, HttpCheck as Page, PoolDelta as Filled};
}

pub(crate) mod notify_hooks {
    #[doc(hidden)]
    pub use crate::notify::hooks::{
        NotifiedGroups as Told, NotifiedQuorums as ToldQuorums,
        NotifiedRealServers as ToldStandings, NotifyState as Part,
        RealServerAvailability as Standing,
    };
}

pub(crate) mod notify_mail_text {
    #[doc(hidden)]
    pub use crate::notify::mail_text::{MailText as Letter, compose_mail as letter};
}

pub(crate) mod pki_ca_rotation {
    #[doc(hidden)]
    pub use crate::pki::ca_rotation::{
        NodeProgress as Said, RotationBlocker as Lack, RotationStep as Turn,
    };
}

pub(crate) mod pki_join_tokens {
    #[doc(hidden)]
    pub use crate::pki::join_tokens::{JoinTokens as Doors, MAX_TOKENS as MOST_TOKENS};
}

pub(crate) mod pki_operators {
    #[doc(hidden)]
    pub use crate::pki::operators::MAX_OPERATORS as MOST_OPERATORS;
}

pub(crate) mod plan_firewall_marks {
    #[doc(hidden)]
    pub use crate::plan::firewall_marks::ObservedMarks as Seen;
}

pub(crate) mod plan_forwarding {
    #[doc(hidden)]
    pub use crate::plan::forwarding::{ObservedPaths as Seen, OwnedPaths as Ours};
}

pub(crate) mod plan_hash_schedulers {
    #[doc(hidden)]
    pub use crate::plan::hash_schedulers::{
        RestingWeights as Resting, servers_to_reinsert as put_back,
    };
}

pub(crate) mod plan {
    #[doc(hidden)]
    pub use {
        crate::plan::{
            DirectorSettings as DirectorSide, RealServerConfig as RealServerSide,
            SettingChange as Raised, hash_schedulers as hashed, restore_ipvs_table as restore,
        },
        crate::released_paths::plan::*,
    };
}

pub(crate) mod routed_vips {
    #[doc(hidden)]
    pub use crate::routed_vips::{
        MAX_STALENESS as PATIENCE, has_other_ready_director as is_relieved,
    };
}

pub(crate) mod service_registration {
    #[doc(hidden)]
    pub use crate::service_registration::desired_entries as wanted;
}

pub(crate) mod state {
    #[doc(hidden)]
    pub use {
        crate::document::changes,
        crate::state::{
            AuditLog as Acts, CachedOutcome as Answer, EarlierRevision as Earlier,
            HistoricalState as Past, IdempotencyCache as Answered, MAX_AUDIT_RECORDS as ACTS,
            MAX_EVENTS as EVENTS, MAX_FORMER_MEMBERS as DEPARTED, MAX_REVISIONS as HISTORY,
            NotificationProgress as Told, PendingChange as Trial, ReportedState as Known,
            is_drain_or_override as is_operators,
        },
    };
}

pub(crate) mod vrrp_no_quorum_fallback {
    #[doc(hidden)]
    pub use crate::vrrp::no_quorum_fallback::{
        ARBITER_TIMEOUT as ARBITER_PATIENCE, FallbackConfig as Terms, MAX_POLL_AGE as FRESH,
        MIN_QUORUM_TIMEOUT as PATIENCE, PROBE_COUNT as QUESTIONS, RX_EVIDENCE_TTL as EVIDENCE,
        TakeoverPolicy as Stance, quorum_timeout as patience,
    };
}

pub(crate) mod vrrp {
    #[doc(hidden)]
    pub use {crate::released_paths::fallback, crate::vrrp::foreign_master_coexistence as coexist};
}
