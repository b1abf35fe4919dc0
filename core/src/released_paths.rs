//! Names and paths of earlier releases. Nothing in this repository uses them.

pub(crate) mod aliases;
pub mod fault_tolerance;
mod methods;
mod wrappers;

pub const UNPROBED: &str = "no check has passed yet";
pub const ITS_AGENT: &str = "its agent";

pub mod check {
    pub use crate::health::{Check, Health};

    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Transition {
        Up,
        Down(String),
    }
}

pub mod fallback {
    use std::time::Duration;

    pub use crate::vrrp::no_quorum_fallback::*;

    pub const ASK_EVERY: Duration = Duration::from_millis(200);
    pub const STAGGER: Duration = Duration::from_millis(200);
}

pub mod placement {
    pub use crate::kernel_planner::parse_socket as socket;
    pub use crate::kernel_planner::*;
    pub use crate::plan::{
        DirectorSettings as DirectorSide, NodePlan, RealServerConfig as RealServerSide,
    };
}

pub mod probing {
    use std::cmp::Reverse;
    use std::time::Duration;

    pub use crate::health_probes::*;
    use crate::model::NodeId;

    pub const SETTLED: Duration = Duration::from_secs(60);

    pub fn better_placed<'a>(
        views: impl Iterator<Item = (NodeId, &'a HealthView)>,
    ) -> Option<NodeId> {
        views
            .filter(|(_, view)| view.finds_leader_cut_off())
            .min_by_key(|(node, view)| (Reverse(view.reached.count - view.missed.count), *node))
            .map(|(node, _)| node)
    }
}

pub(crate) mod plan {
    pub mod address {
        pub use crate::plan::diff::addresses_and_sysctls::{HostDiff, diff, teardown};
        pub use crate::plan::{LOOPBACK, director_fault, real_server_fault};
    }

    pub mod globals {
        pub use crate::plan::diff::ipvs_settings::{GlobalsDiff, diff};
        pub use crate::plan::ipvs_settings::*;
    }

    pub mod ipvs {
        use std::collections::BTreeSet;

        pub use crate::plan::diff::ipvs_table::{TableDiff, diff as diff_within};
        use crate::plan::{Extent, ServiceKey, Table};

        pub fn diff(
            observed: Option<&Table>,
            wanted: &Table,
            owned: &BTreeSet<ServiceKey>,
            source: &str,
        ) -> TableDiff {
            diff_within(&Extent::All, observed, wanted, owned, source)
        }
    }

    pub mod marks {
        pub use crate::plan::diff::firewall_marks::diff;
        pub use crate::plan::diff::nft_table::NftTableDiff as MarksDiff;
        pub use crate::plan::firewall_marks::*;
    }

    pub mod order {
        pub use crate::plan::diff::operation_order::{Failed, assemble, batches, blocks};
    }

    pub mod path {
        pub use crate::plan::PathAction;
        pub use crate::plan::diff::{forwarding::PathDiff, paths as diff};
        use crate::plan::diff::{return_routes, tunnels};
        pub use crate::plan::forwarding::*;
        use crate::plan::{Observed, RealServerConfig};

        pub fn fault(observed: &Observed, side: &RealServerConfig) -> Option<String> {
            tunnels::tunnel_fault(observed, &side.paths)
                .or_else(|| return_routes::return_route_fault(observed, &side.paths))
        }
    }

    pub mod table {
        pub use crate::plan::{
            Counters, Destination, Method, ServiceKey, ServiceSpec, Table, VirtualService,
        };
    }
}
