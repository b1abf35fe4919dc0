use crate::fleet::local::local_service_health::Observer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use lvsmesh_core::model::{ConsulAgent, Registry as Kind, Service};
use lvsmesh_core::node_fault::sentences;
use lvsmesh_core::service_registration::{Change, Entry, Health};

use super::*;
use crate::fixtures::{TestFleet, reference_document};
use crate::lease::Unleased;

#[derive(Default)]
struct RegistryState {
    entries: BTreeMap<Entry, Health>,
    is_down: bool,
    rejected_service: Option<&'static str>,
}

#[derive(Clone, Default)]
struct InMemoryRegistry(Arc<Mutex<RegistryState>>);

impl InMemoryRegistry {
    fn with_state<T>(&self, f: impl FnOnce(&mut RegistryState) -> T) -> T {
        f(&mut self.0.lock().unwrap())
    }

    fn with_state_if_up<T>(&self, f: impl FnOnce(&mut RegistryState) -> T) -> Result<T, String> {
        self.with_state(|inner| {
            if inner.is_down { Err("memory: it is down".to_owned()) } else { Ok(f(inner)) }
        })
    }

    async fn wait_for_entries(&self, step: &str, expected: &[&str]) {
        let mut found = String::new();
        for _ in 0..600 {
            let names = |inner: &mut RegistryState| -> Vec<String> {
                inner.entries.keys().map(ToString::to_string).collect()
            };
            let names = self.with_state(names);
            if names == expected {
                return;
            }
            found = names.join(" ");
            sleep(Duration::from_millis(100)).await;
        }
        panic!("{step}: there is {found}, and not {expected:?}");
    }
}

impl Registry for InMemoryRegistry {
    type Error = String;
    type Rejection = &'static str;

    async fn list_entries(&mut self) -> Result<BTreeSet<Entry>, String> {
        self.with_state_if_up(|inner| inner.entries.keys().cloned().collect())
    }

    async fn renew(&mut self, _: &BTreeSet<Entry>) -> Result<bool, String> {
        Ok(true)
    }

    async fn apply_change(
        &mut self,
        change: &Change,
    ) -> Result<ChangeOutcome<Self::Rejection>, String> {
        self.with_state_if_up(|inner| {
            let services = change.put.iter().map(|(entry, _)| entry).chain(&change.gone);
            if services.clone().any(|entry| Some(entry.service.as_str()) == inner.rejected_service)
            {
                return ChangeOutcome::Rejected("not that one");
            }
            inner.entries.extend(change.put.iter().cloned());
            inner.entries.retain(|entry, _| !change.gone.contains(entry));
            ChangeOutcome::Applied
        })
    }
}

fn sample_publisher(
    mode: Mode,
    state: &watch::Receiver<Applied>,
    failures: &DeliveryFailures,
) -> Publisher {
    let registry = Kind::Consul(ConsulAgent::default());
    // The registry is re-read every `ttl / 3`, that is, every second.
    let ttl = Duration::from_secs(3);
    Publisher {
        publication: Publication { registry, services: vec![], ttl },
        fleet_name: "blue".into(),
        mode,
        state: state.clone(),
        context: RegistryContext {
            failures: failures.clone(),
            secrets: Secrets::below("/".as_ref()),
            observer: Observer::default(),
            authority: watch::channel(SetAuthority::default()).1,
        },
    }
}

const WEB_ENTRY: &str = "lvsmesh/blue/web/192.168.3.100/tcp/80";
const MAIL_ENTRY: &str = "lvsmesh/blue/mail/192.168.3.100/tcp/25";
const OTHER_FLEET_ENTRY: &str = "lvsmesh/green/web/192.168.3.200/tcp/80";

#[tokio::test]
async fn publisher_syncs_own_entries_and_keeps_other_fleets_entries() {
    let mut fleet = TestFleet::new();
    let (state, state_rx) = watch::channel(fleet.applied());
    let (registry, failures) = (InMemoryRegistry::default(), DeliveryFailures::default());
    let stale_entry = "lvsmesh/blue/old/192.168.3.100/tcp/81";
    for text in [OTHER_FLEET_ENTRY, stale_entry] {
        registry.with_state(|inner| inner.entries.insert(text.parse().unwrap(), Health::Passing));
    }
    registry.with_state(|inner| inner.is_down = true);
    let task = tokio::spawn(
        sample_publisher(Mode::Publish, &state_rx, &failures).publish(registry.clone()),
    );
    let wait_for_warning = async |expected: &str| {
        for _ in 0..600 {
            if sentences(&failures.publish_warnings()).concat().contains(expected)
                != expected.is_empty()
            {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
        panic!("{expected:?} is not said: {:?}", failures.publish_warnings());
    };
    wait_for_warning("it is down").await;
    registry.with_state(|inner| inner.is_down = false);
    registry.wait_for_entries("a new leader", &[WEB_ENTRY, OTHER_FLEET_ENTRY]).await;

    // A rejected service does not block the others.
    registry.with_state(|inner| inner.rejected_service = Some("mail"));
    let mut extended = reference_document();
    extended.services.push(Service::new("mail", "web", 25, "web"));
    extended.services.push(Service::new("news", "web", 119, "web"));
    fleet.apply_document(extended);
    state.send_replace(fleet.applied());
    registry
        .wait_for_entries(
            "all but one",
            &["lvsmesh/blue/news/192.168.3.100/tcp/119", WEB_ENTRY, OTHER_FLEET_ENTRY],
        )
        .await;
    wait_for_warning("service `mail`: not that one").await;
    registry.with_state(|inner| inner.rejected_service = None);
    let all = [MAIL_ENTRY, "lvsmesh/blue/news/192.168.3.100/tcp/119", WEB_ENTRY, OTHER_FLEET_ENTRY];
    registry.wait_for_entries("that one, too", &all).await;

    // An entry deleted by another client is restored.
    registry.with_state(|inner| inner.entries.remove(&WEB_ENTRY.parse().unwrap()));
    registry.wait_for_entries("it is put there again", &all).await;
    fleet.apply_document(reference_document());
    state.send_replace(fleet.applied());
    registry.wait_for_entries("services that are deleted", &[WEB_ENTRY, OTHER_FLEET_ENTRY]).await;
    assert_eq!(failures.publish_warnings(), []);
    task.abort();

    let deregister =
        sample_publisher(Mode::Deregister, &state_rx, &failures).publish(registry.clone());
    timeout(Duration::from_secs(60), deregister).await.expect("it ends by itself");
    registry.wait_for_entries("the end", &[OTHER_FLEET_ENTRY]).await;
}

#[tokio::test]
async fn only_leader_or_holder_without_lease_publishes() {
    let (raft_status, raft_status_rx) = watch::channel(RaftStatus::default());
    let (lease_status, lease_status_rx) = watch::channel(LeaseStatus::default());
    let (active_count, mut active_count_rx) = watch::channel(0_u32);
    /// Decrements the counter on drop.
    struct ActiveGuard(watch::Sender<u32>);
    impl Drop for ActiveGuard {
        fn drop(&mut self) {
            self.0.send_modify(|count| *count -= 1);
        }
    }
    let controller = move || {
        let active_count = active_count.clone();
        async move {
            active_count.send_modify(|count| *count += 1);
            let _guard = ActiveGuard(active_count);
            std::future::pending::<()>().await;
        }
    };
    let authority = watch::Sender::new(SetAuthority::default());
    let roles = Roles {
        raft_status: raft_status_rx,
        lease_status: lease_status_rx,
        authority: authority.subscribe(),
    };
    tokio::spawn(run_while_leader_or_leaderless_holder(roles, controller));
    let mut wait_for_count = async |expected: u32| {
        let active_count_rx = active_count_rx.wait_for(|count| *count == expected);
        drop(timeout(Duration::from_secs(60), active_count_rx).await.expect("in time").unwrap());
    };
    raft_status.send_modify(|raft_status| raft_status.settled = true);
    wait_for_count(1).await;
    raft_status.send_modify(|raft_status| raft_status.settled = false);
    wait_for_count(0).await;
    lease_status.send_modify(|lease_status| lease_status.unleased = Some(Unleased::Sticky));
    wait_for_count(1).await;
    lease_status.send_modify(|lease_status| lease_status.unleased = None);
    wait_for_count(0).await;
    for is_detached in [true, false] {
        authority.send_modify(|authority| authority.is_detached_holder = is_detached);
        wait_for_count(is_detached.into()).await;
    }
}

#[tokio::test]
async fn registry_that_returns_is_retried_at_the_renewal_interval() {
    let (_state, state_rx) = watch::channel(TestFleet::new().applied());
    let (registry, failures) = (InMemoryRegistry::default(), DeliveryFailures::default());
    registry.with_state(|inner| inner.is_down = true);
    tokio::spawn(sample_publisher(Mode::Publish, &state_rx, &failures).publish(registry.clone()));
    // An unlimited backoff would try after 1, 3, 7 and 15 s.
    sleep(Duration::from_millis(7500)).await;
    registry.with_state(|inner| inner.is_down = false);
    sleep(Duration::from_secs(4)).await;
    assert_eq!(registry.with_state(|inner| inner.entries.len()), 1);
}
