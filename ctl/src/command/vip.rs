//! `lvsctl vip`: who answers for the VIPs; and one change of the desired state, made against the revision that was read.

use lvsmesh_core::model::{Coexist, Document, NoQuorum};
use lvsmesh_proto::v1;

use super::edit_object_fields::{Add, Remove, Set, VIP};
use super::get::{Desired, desired};
use super::submit_revision::{author, request_id};
use super::watch::WatchOption;
use crate::client::{Client, Repeat};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, present};
use crate::render;

/// Inspect or change VIP groups, and take them over from keepalived.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Vip {
    /// Show each VIP group's holder, remaining lease, and split brain protection.
    Status {
        /// Only this VIP group.
        #[arg(add = Names::Vips)]
        group: Option<String>,

        #[command(flatten)]
        again: WatchOption,
    },
    /// Add a VIP group: `lvsctl vip add mail 'addresses=[192.0.2.5]' interface=eth0 vrrp.vrid=52`.
    Add(Add),
    /// Change keys of a VIP group.
    Set(Set),
    /// Remove a VIP group that no service uses.
    Remove(Remove),
    /// Take a VIP group over from an external VRRP master: advertise a higher priority, and claim the VIPs when it steps down. Sets `vrrp.coexist: contest`
    /// and `vrrp.priority` in the document.
    Take {
        /// The VIP group's name.
        #[arg(add = Names::Vips)]
        group: String,

        /// The VRRP priority to advertise: higher than the external master's.
        #[arg(long, value_name = "N", default_value_t = 254, value_parser = clap::value_parser!(u8).range(1..=254))]
        priority: u8,
    },
    /// Hand a VIP group back to an external VRRP router: advertise a lower priority, and release the VIPs when it becomes master. Sets `vrrp.coexist: yield`
    /// and `vrrp.priority` in the document.
    Yield {
        /// The VIP group's name.
        #[arg(add = Names::Vips)]
        group: String,

        /// The VRRP priority to advertise: lower than the external router's. Default: 1 under `no_quorum: strict`, otherwise 2.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=254))]
        priority: Option<u8>,
    },
}

impl Vip {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let (client, format) = (options.client()?, options.format());
        match self {
            Self::Add(add) => add.run(VIP, options).await,
            Self::Set(set) => set.run(VIP, options).await,
            Self::Remove(remove) => remove.run(VIP, options).await,
            Self::Status { group, again } => {
                let status =
                    async |client: &_, format| status(client, format, group.as_deref()).await;
                again.answer(options, status).await
            }
            Self::Take { group, priority } => {
                can_preempt(&client, &group, priority).await?;
                set(&client, format, &group, Coexist::Contest, Some(priority)).await
            }
            Self::Yield { group, priority } => {
                set(&client, format, &group, Coexist::Yield, priority).await
            }
        }
    }
}

/// Fails if the group's external master has a higher priority.
async fn can_preempt(client: &Client, group: &str, priority: u8) -> Result<(), Failure> {
    let request = v1::StatusRequest::default();
    let status = client
        .call(Repeat::Freely, request, async |control, request| control.status(request).await)
        .await?;
    match status.vips.iter().find(|vip| vip.name == group).map(|vip| vip.external_priority) {
        Some(other) if other > priority.into() => {
            let message = format!(
                "priority {priority} cannot preempt the external VRRP master, which has {other}"
            );
            Err(Failure::new(Exit::Failed, message)
                .hint("lower its priority, or stop it: the fleet then takes over"))
        }
        Some(_) | None => Ok(()),
    }
}

/// Changes how a group lives beside a foreign VRRP router.
async fn set(
    client: &Client,
    format: Format,
    group: &str,
    coexist: Coexist,
    priority: Option<u8>,
) -> Result<Done, Failure> {
    let Desired { revision, mut document, .. } = desired(client).await?;
    let priority = priority.unwrap_or_else(|| lowest(&document));
    change(&mut document, group, coexist, priority)?;
    let word = match coexist {
        Coexist::Contest => "take",
        Coexist::Yield => "yield",
    };
    let name = request_id();
    let request = v1::ApplyRequest {
        document: Some(v1::Document::from(&document)),
        // What somebody else has changed in between is not undone.
        expected_revision: Some(revision),
        message: format!("lvsctl vip {word} {group}"),
        unverified_author: author(),
        dry_run: false,
        request_id: name.clone(),
    };
    let answer = client
        .change(&name, request, async |control, request| control.apply(request).await)
        .await?;
    present(format, &answer, || table(&answer, group, coexist, priority)).map(Done::printed)
}

async fn status(client: &Client, format: Format, group: Option<&str>) -> Result<Done, Failure> {
    let Desired { document, .. } = desired(client).await?;
    let request = v1::StatusRequest::default();
    let answer = client
        .call(Repeat::Freely, request, async |control, request| control.status(request).await)
        .await?;
    if let Some(group) = group {
        known(&document, group)?;
    }
    let groups = render::vip::groups(&document, &answer, group);
    let json = render::vip::json(&document, &answer, &groups);
    let text = present(format, &json, || render::vip::table(&document, &answer, &groups))?;
    let done = Done::printed(text);
    if answer.quorum {
        return Ok(done);
    }
    let failure =
        Failure::new(Exit::NoQuorum, "no quorum: a majority of the voters is unreachable");
    Ok(Done { complaint: failure.render(), exit: Exit::NoQuorum, ..done })
}

/// That the document has that group.
fn known(document: &Document, group: &str) -> Result<(), Failure> {
    let names: Vec<&str> = document.vips.iter().map(|vip| vip.name.as_str()).collect();
    if names.contains(&group) {
        return Ok(());
    }
    let hint = match names.as_slice() {
        [] => "the document has no VIP group".to_owned(),
        names => format!("the document has {}", names.join(", ")),
    };
    Err(Failure::new(Exit::NotFound, format!("VIP group {group:?} not found")).hint(hint))
}

/// The lowest priority that a group may have: a holder without a lease stays below it.
fn lowest(document: &Document) -> u8 {
    if document.fleet.no_quorum == NoQuorum::Strict { 1 } else { 2 }
}

fn change(
    document: &mut Document,
    group: &str,
    coexist: Coexist,
    priority: u8,
) -> Result<(), Failure> {
    known(document, group)?;
    if document.routed().any(|vip| vip.name == group) {
        return Err(Failure::usage(format!("VIP group {group} is routed and does not use VRRP"))
            .hint("`lvsctl drain --director` moves traffic off a director"));
    }
    for vip in document.vips.iter_mut().filter(|vip| vip.name == group) {
        vip.vrrp.coexist = coexist;
        vip.vrrp.priority = priority;
    }
    Ok(())
}

fn table(answer: &v1::ApplyResponse, group: &str, coexist: Coexist, priority: u8) -> String {
    let v1::ApplyResponse { revision, unchanged, changes, .. } = answer;
    let mut text = if *unchanged {
        format!("revision {revision} already matches; nothing changed\n")
    } else {
        format!("revision {revision}\n")
    };
    for change in changes {
        text += &format!("  {change}\n");
    }
    text += &match coexist {
        Coexist::Contest => format!(
            "the holder advertises `{group}` with priority {priority}, and takes over the VIPs when the other VRRP router steps down; `lvsctl status` warns if that router remains master\n"
        ),
        Coexist::Yield => {
            format!(
                "the holder advertises `{group}` with priority {priority}, and yields when another VRRP router is master\n"
            )
        }
    };
    text
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::document::decode;

    use super::*;

    fn document() -> Document {
        let yaml = "fleet: {name: blue}\nvips: [{name: web, addresses: [192.0.2.100], interface: eth0, vrrp: {vrid: 51}}]";
        decode(
            &lvsmesh_common::text::yaml(&lvsmesh_common::text::Text::decode(yaml.into()).unwrap())
                .unwrap(),
        )
        .unwrap()
    }

    #[test]
    fn a_group_is_taken_and_given_back_and_nothing_else_changes() {
        let before = document();
        let mut taken = before.clone();
        change(&mut taken, "web", Coexist::Contest, 254).unwrap();
        let vrrp = &taken.vips[0].vrrp;
        assert_eq!((vrrp.coexist, vrrp.priority), (Coexist::Contest, 254));
        change(&mut taken, "web", Coexist::Yield, 200).unwrap();
        assert_eq!(taken, before);
    }

    #[test]
    fn what_is_given_back_has_the_lowest_priority_that_the_fleet_allows() {
        for policy in NoQuorum::ALL {
            let mut given = document();
            given.fleet.no_quorum = policy;
            let priority = lowest(&given);
            change(&mut given, "web", Coexist::Yield, priority).unwrap();
            let faults =
                |document: &Document| decode(&lvsmesh_core::document::encode(document)).err();
            assert_eq!(faults(&given), None, "{policy:?}");
            given.vips[0].vrrp.priority -= 1;
            assert!(faults(&given).is_some(), "{policy:?}");
        }
    }

    #[test]
    fn a_group_that_is_not_there_is_not_found() {
        let failure = change(&mut document(), "wbe", Coexist::Contest, 254).unwrap_err();
        assert_eq!(failure.exit, Exit::NotFound);
        assert_eq!(failure.message, "VIP group \"wbe\" not found");
        assert_eq!(failure.hint.as_deref(), Some("the document has web"));
    }

    #[test]
    fn the_answer_says_what_happens_next() {
        let answer = v1::ApplyResponse {
            revision: 7,
            changes: vec!["vips/web: vrrp.coexist yield -> contest".into()],
            ..Default::default()
        };
        let text = table(&answer, "web", Coexist::Contest, 254);
        assert!(
            text.starts_with(
                "revision 7\n  vips/web: vrrp.coexist yield -> contest\nthe holder advertises `web` with priority 254, and takes "
            ),
            "{text}"
        );
        let again = v1::ApplyResponse { unchanged: true, changes: vec![], ..answer };
        let text = table(&again, "web", Coexist::Yield, 1);
        assert!(
            text.starts_with(
                "revision 7 already matches; nothing changed\nthe holder advertises `web` with priority 1, and yields "
            ),
            "{text}"
        );
    }
}
