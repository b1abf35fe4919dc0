//! Conversions for services.

use lvsmesh_core::model::{
    Engine, Listen, Marking, Persistence, Protocol, Scheduler, SchedulerFlag, Service,
};

use super::field_values::to_millis;
use super::forwarding;
use crate::v1;

impl From<&Service> for v1::Service {
    fn from(service: &Service) -> Self {
        let (port, protocol, fwmark, ports) = match &service.listen {
            Listen::Port { protocol, port } => {
                (Some(u32::from(*port)), Some(*protocol), 0, Vec::new())
            }
            Listen::Mark { mark, marking: None } => (None, None, *mark, Vec::new()),
            Listen::Mark { mark, marking: Some(Marking { protocol, ports }) } => {
                (None, Some(*protocol), *mark, ports.iter().map(ToString::to_string).collect())
            }
        };
        let protocol = match protocol {
            None => v1::Protocol::Unspecified,
            Some(Protocol::Tcp) => v1::Protocol::Tcp,
            Some(Protocol::Udp) => v1::Protocol::Udp,
            Some(Protocol::Sctp) => v1::Protocol::Sctp,
        };
        let default = Persistence::default();
        let persistence = &service.persistence;
        Self {
            name: service.name.clone(),
            vip: service.vip.clone(),
            addresses: service.addresses.iter().map(ToString::to_string).collect(),
            port,
            protocol: protocol.into(),
            fwmark,
            ports,
            scheduler: v1::Scheduler::from(service.scheduler).into(),
            flags: service.flags.iter().map(|flag| v1::SchedulerFlag::from(*flag).into()).collect(),
            one_packet: service.one_packet,
            probe: (!service.probe).then_some(false),
            passive_check: (!service.passive_check).then_some(false),
            forwarding: forwarding::encode_forwarding_method(service.forwarding).into(),
            tunnel: forwarding::encode_tunnel(service.forwarding),
            gateway: service.gateway.clone().unwrap_or_default(),
            source_nat: service.source_nat,
            persistence_ms: to_millis(persistence.timeout),
            persistence_netmask: if persistence.netmask == default.netmask {
                String::new()
            } else {
                persistence.netmask.to_string()
            },
            persistence_prefix: persistence.prefix.into(),
            persistence_engine: match persistence.engine {
                None => v1::PersistenceEngine::Unspecified,
                Some(Engine::Sip) => v1::PersistenceEngine::Sip,
            }
            .into(),
            pool: service.pool.clone(),
        }
    }
}

impl From<SchedulerFlag> for v1::SchedulerFlag {
    fn from(flag: SchedulerFlag) -> Self {
        match flag {
            SchedulerFlag::ShFallback => Self::ShFallback,
            SchedulerFlag::ShPort => Self::ShPort,
            SchedulerFlag::MhFallback => Self::MhFallback,
            SchedulerFlag::MhPort => Self::MhPort,
            SchedulerFlag::Flag1 => Self::Flag1,
            SchedulerFlag::Flag2 => Self::Flag2,
            SchedulerFlag::Flag3 => Self::Flag3,
        }
    }
}

impl From<Scheduler> for v1::Scheduler {
    fn from(scheduler: Scheduler) -> Self {
        match scheduler {
            Scheduler::Rr => Self::Rr,
            Scheduler::Wrr => Self::Wrr,
            Scheduler::Lc => Self::Lc,
            Scheduler::Wlc => Self::Wlc,
            Scheduler::Lblc => Self::Lblc,
            Scheduler::Lblcr => Self::Lblcr,
            Scheduler::Dh => Self::Dh,
            Scheduler::Sh => Self::Sh,
            Scheduler::Mh => Self::Mh,
            Scheduler::Sed => Self::Sed,
            Scheduler::Nq => Self::Nq,
            Scheduler::Fo => Self::Fo,
            Scheduler::Ovf => Self::Ovf,
        }
    }
}
