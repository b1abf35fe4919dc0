use crate::fleet::local_service_health::Observer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use lvsmesh_core::model::{ConsulAgent, Registry as Kind, Service};
use lvsmesh_core::service_registration::{Change, Entry, Health};

use super::*;
use crate::fixtures::{TestFleet, document};
use crate::lease::Unleased;

/// What is registered, and how the registry behaves.
#[derive(Default)]
struct Inner {
    entries: BTreeMap<Entry, Health>,
    down: bool,
    /// A service that is not taken.
    refuses: Option<&'static str>,
}

/// A registry in memory.
#[derive(Clone, Default)]
struct Memory(Arc<Mutex<Inner>>);

impl Memory {
    fn with<T>(&self, f: impl FnOnce(&mut Inner) -> T) -> T {
        f(&mut self.0.lock().unwrap())
    }

    fn up<T>(&self, f: impl FnOnce(&mut Inner) -> T) -> Result<T, String> {
        self.with(
            |inner| if inner.down { Err("memory: it is down".to_owned()) } else { Ok(f(inner)) },
        )
    }

    async fn until(&self, what: &str, expected: &[&str]) {
        let mut found = String::new();
        for _ in 0..600 {
            let names = |inner: &mut Inner| -> Vec<String> {
                inner.entries.keys().map(ToString::to_string).collect()
            };
            let names = self.with(names);
            if names == expected {
                return;
            }
            found = names.join(" ");
            sleep(Duration::from_millis(100)).await;
        }
        panic!("{what}: there is {found}, and not {expected:?}");
    }
}

impl Registry for Memory {
    async fn entries(&mut self) -> Result<BTreeSet<Entry>, String> {
        self.up(|inner| inner.entries.keys().cloned().collect())
    }

    async fn renew(&mut self, _: &BTreeSet<Entry>) -> Result<bool, String> {
        Ok(true)
    }

    async fn change(&mut self, change: &Change) -> Result<Result<(), String>, String> {
        self.up(|inner| {
            let services = change.put.iter().map(|(entry, _)| entry).chain(&change.gone);
            if services.clone().any(|entry| Some(entry.service.as_str()) == inner.refuses) {
                return Err("not that one".to_owned());
            }
            inner.entries.extend(change.put.iter().cloned());
            inner.entries.retain(|entry, _| !change.gone.contains(entry));
            Ok(())
        })
    }
}

fn publisher(
    leaving: bool,
    state: &watch::Receiver<Applied>,
    troubles: &DeliveryFailures,
) -> Publisher {
    let registry = Kind::Consul(ConsulAgent::default());
    // Looked at again every second.
    let ttl = Duration::from_secs(3);
    Publisher {
        publication: Publication { registry, services: vec![], ttl },
        fleet: "blue".into(),
        leaving,
        state: state.clone(),
        means: RegistryContext {
            troubles: troubles.clone(),
            secrets: Secrets::below("/".as_ref()),
            observer: Observer::default(),
        },
    }
}

const WEB: &str = "lvsmesh/blue/web/192.168.3.100/tcp/80";
const MAIL: &str = "lvsmesh/blue/mail/192.168.3.100/tcp/25";
const OTHERS: &str = "lvsmesh/green/web/192.168.3.200/tcp/80";

#[tokio::test]
async fn a_registry_has_what_the_fleet_has_and_keeps_what_is_others() {
    let mut fleet = TestFleet::new();
    let (state, seen) = watch::channel(fleet.applied());
    let (registry, troubles) = (Memory::default(), DeliveryFailures::default());
    let left = "lvsmesh/blue/old/192.168.3.100/tcp/81";
    for text in [OTHERS, left] {
        registry.with(|inner| inner.entries.insert(text.parse().unwrap(), Health::Passing));
    }
    registry.with(|inner| inner.down = true);
    let task = tokio::spawn(publisher(false, &seen, &troubles).publish(registry.clone()));
    let said = async |expected: &str| {
        for _ in 0..600 {
            if troubles.unpublished().concat().contains(expected) != expected.is_empty() {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
        panic!("{expected:?} is not said: {:?}", troubles.unpublished());
    };
    said("it is down").await;
    registry.with(|inner| inner.down = false);
    registry.until("a new leader", &[WEB, OTHERS]).await;

    // One service that is not taken holds up no other.
    registry.with(|inner| inner.refuses = Some("mail"));
    let mut more = document();
    more.services.push(Service::new("mail", "web", 25, "web"));
    more.services.push(Service::new("news", "web", 119, "web"));
    fleet.apply(more);
    state.send_replace(fleet.applied());
    registry.until("all but one", &["lvsmesh/blue/news/192.168.3.100/tcp/119", WEB, OTHERS]).await;
    said("service `mail`: not that one").await;
    registry.with(|inner| inner.refuses = None);
    let all = [MAIL, "lvsmesh/blue/news/192.168.3.100/tcp/119", WEB, OTHERS];
    registry.until("that one, too", &all).await;

    // Somebody else takes one out.
    registry.with(|inner| inner.entries.remove(&WEB.parse().unwrap()));
    registry.until("it is put there again", &all).await;
    fleet.apply(document());
    state.send_replace(fleet.applied());
    registry.until("services that are deleted", &[WEB, OTHERS]).await;
    assert_eq!(troubles.unpublished(), [""; 0]);
    task.abort();

    let farewell = publisher(true, &seen, &troubles).publish(registry.clone());
    timeout(Duration::from_secs(60), farewell).await.expect("it ends by itself");
    registry.until("the end", &[OTHERS]).await;
}

#[tokio::test]
async fn who_leads_or_holds_alone_publishes() {
    let (status, status_seen) = watch::channel(RaftStatus::default());
    let (outlook, outlook_seen) = watch::channel(LeaseStatus::default());
    let (speaking, mut seen) = watch::channel(0_u32);
    /// Counts while it lives.
    struct Turn(watch::Sender<u32>);
    impl Drop for Turn {
        fn drop(&mut self) {
            self.0.send_modify(|count| *count -= 1);
        }
    }
    let duty = move || {
        let speaking = speaking.clone();
        async move {
            speaking.send_modify(|count| *count += 1);
            let _turn = Turn(speaking);
            std::future::pending::<()>().await;
        }
    };
    tokio::spawn(while_speaking(status_seen, outlook_seen, duty));
    let mut until = async |expected: u32| {
        let seen = seen.wait_for(|count| *count == expected);
        drop(timeout(Duration::from_secs(60), seen).await.expect("in time").unwrap());
    };
    status.send_modify(|status| status.settled = true);
    until(1).await;
    status.send_modify(|status| status.settled = false);
    until(0).await;
    outlook.send_modify(|outlook| outlook.unleased = Some(Unleased::Sticky));
    until(1).await;
    outlook.send_modify(|outlook| outlook.unleased = None);
    until(0).await;
}
