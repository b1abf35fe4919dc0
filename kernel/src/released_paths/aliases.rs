//! Released names that are no longer in use. Each module here is re-exported by the module that it is named after.

pub(crate) mod datagram_error_queue {
    #[doc(hidden)]
    pub use crate::datagram_error_queue::enable_icmp_errors as hear_errors;
}

pub(crate) mod egress_filter {
    #[doc(hidden)]
    pub use crate::egress_filter::EgressFilter as Gate;
}

pub(crate) mod gateway {
    #[doc(hidden)]
    pub use crate::gateway::{RouteSummary as Way, route_summaries as ways};
}

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::{
        datagram_error_queue as datagram, egress_filter as gate, icmp_echo as echo, poll as wait,
        runtime_state_file as record, socket_listing as sockets,
        vip_netlink_socket as route_socket, vip_probe as through,
    };
}

pub(crate) mod macvlan {
    #[doc(hidden)]
    pub use crate::macvlan::foreign_interfaces as foreign;
}

pub(crate) mod raw {
    #[doc(hidden)]
    pub use crate::raw::{
        NeighbourRequestSocket as QuestionSocket, PacketSender as Outlet,
        ProbeReplySocket as AnswerSocket, set_highest_nice_priority as favour,
        set_real_time_priority as real_time,
    };
}

pub(crate) mod socket_listing {
    #[doc(hidden)]
    pub use crate::socket_listing::port_owner as holder;
}

pub(crate) mod vip_probe {
    #[doc(hidden)]
    pub use crate::vip_probe::{ProbeChannel as Passage, ProbeChannels as Passages};
}
