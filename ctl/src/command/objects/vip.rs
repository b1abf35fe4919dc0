//! `lvsctl vip`: shows the holders, edits VIP groups, and hands them to or from an external VRRP router.

mod add;
mod end_trial;
mod take;

use lvsmesh_core::model::{self, Coexist, Document, NoQuorum};
use lvsmesh_core::stored_text::YIELD_MESSAGE;
use lvsmesh_core::vrrp::virtual_router::share_adverts;
use lvsmesh_proto::v1;

use super::edit_object_fields::{Remove, Set, VIP};
use super::key_help::key_help;
use crate::client::Client;
use crate::command::changes::get::{DesiredState, fetch_latest_revision, fetch_revision_to_change};
use crate::command::changes::submit_revision::{local_author, new_request_id};
use crate::command::inspect::status::no_quorum_message;
use crate::command::inspect::watch::WatchOption;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
use crate::render;

/// Inspect or change VIP groups, and take them over from keepalived.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Vip {
    /// Show each VIP group's holder and remaining lease; with `-o wide`, also its failover time and split brain protection.
    Status {
        /// Only this VIP group.
        #[arg(add = Names::Vips)]
        group: Option<String>,

        #[command(flatten)]
        watch_option: WatchOption,
    },
    /// Add a VIP group: `lvsctl vip add mail 192.0.2.5 vrrp.vrid=52`.
    #[command(after_long_help = key_help("Vip", "lvsctl vip add mail 192.0.2.5 vrrp.vrid=52"))]
    Add(add::Add),
    /// Change keys of a VIP group.
    #[command(after_long_help = key_help("Vip", "lvsctl vip set mail 'preference=[lvs-2, lvs-1]'"))]
    Set(Set),
    /// Remove a VIP group that no service uses.
    Remove(Remove),
    /// Take a VIP group over from an external VRRP master: advertise a higher priority, and claim the VIPs when it steps down. Sets `vrrp.coexist: contest`
    /// and `vrrp.priority` in the document, and waits for the claim. If the takeover is impossible, it fails with the
    /// cause and leaves both keys as they were. If the group is on trial and passes the checks, its trial ends first.
    Take {
        /// The VIP group's name.
        #[arg(add = Names::Vips)]
        group: String,

        /// The VRRP priority to advertise: higher than the external master's.
        #[arg(long, value_name = "N", default_value_t = 254, value_parser = clap::value_parser!(u8).range(1..=254))]
        priority: u8,
        /// Do not wait for the first health check results, and take over even if a service that works now would have no
        /// healthy real server.
        #[arg(long)]
        force: bool,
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
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (client, format) = (options.client()?, options.format());
        match self {
            Self::Add(add) => add.run(options).await,
            Self::Set(set) => set.run(VIP, options).await,
            Self::Remove(remove) => remove.run(VIP, options).await,
            Self::Status { group, watch_option: watch } => {
                let status =
                    async |client: &_, format| show_status(client, format, group.as_deref()).await;
                watch.run_or_watch(options, status).await
            }
            Self::Take { group, priority, force } => {
                take::run(&client, format, &group, priority, force).await
            }
            Self::Yield { group, priority } => {
                let desired = fetch_revision_to_change(&client).await?;
                let priority = priority.unwrap_or_else(|| min_priority(&desired.document));
                let (settings, message) =
                    ((Coexist::Yield, priority), format!("{YIELD_MESSAGE}{group}"));
                let response =
                    submit_coexistence(&client, &desired, &group, settings, message).await?;
                let vip = find_vrrp_group(&desired.document, &group)?;
                format_result(format, &response, vip, settings)
            }
        }
    }
}

/// Whether an external VRRP master serves a group of a named set. Unlike the default set, that then has no holder.
pub(crate) fn is_left_to_external_master(vip: &v1::VipStatus) -> bool {
    !vip.failover_set.is_empty() && vip.lacks_holder() && vip.external_priority > 0
}

/// Submits a revision that sets `vrrp.coexist` and `vrrp.priority` in all groups of the group's virtual router.
async fn submit_coexistence(
    client: &Client,
    desired: &DesiredState,
    group: &str,
    (coexist, priority): (Coexist, u8),
    message: String,
) -> Result<v1::ApplyResponse, Failure> {
    let mut document = desired.document.clone();
    set_coexistence(&mut document, group, coexist, priority)?;
    submit_document(client, desired, &document, message).await
}

/// Submits `document` as the revision that follows `desired`.
async fn submit_document(
    client: &Client,
    desired: &DesiredState,
    document: &Document,
    message: String,
) -> Result<v1::ApplyResponse, Failure> {
    let request = v1::ApplyRequest {
        document: Some(v1::Document::from(document)),
        // Do not overwrite a concurrent change.
        expected_revision: Some(desired.revision),
        message,
        unverified_author: local_author(),
        dry_run: false,
        request_id: new_request_id(),
        ..v1::ApplyRequest::default()
    };
    client.apply(request).await
}

fn format_result(
    format: Format,
    response: &v1::ApplyResponse,
    vip: &model::Vip,
    (coexist, priority): (Coexist, u8),
) -> Result<Outcome, Failure> {
    let adverts = describe_adverts(&vip.name, priority, !vip.failover_set.is_default());
    format_output(format, response, || render_result(response, &adverts, coexist))
        .map(Outcome::success)
}

async fn show_status(
    client: &Client,
    format: Format,
    group: Option<&str>,
) -> Result<Outcome, Failure> {
    let DesiredState { document, .. } = fetch_latest_revision(client).await?;
    let status = client.fetch_status().await?;
    if let Some(group) = group {
        check_group_exists(&document, group)?;
    }
    let groups = render::vip::select_groups(&document, &status, group);
    let json = render::vip::json(&document, &status, &groups);
    let text = format_output(format, &json, || {
        render::vip::render_vip_status(&document, &status, &groups, format.is_wide())
    })?;
    let outcome = Outcome::success(text);
    if status.quorum {
        return Ok(outcome);
    }
    let failure = Failure::new(Exit::NoQuorum, no_quorum_message(&status));
    Ok(outcome.with_failure(&failure))
}

/// Fails if the document has no VIP group named `group`.
fn check_group_exists(document: &Document, group: &str) -> Result<(), Failure> {
    let names: Vec<&str> = document.vips.iter().map(|vip| vip.name.as_str()).collect();
    if names.contains(&group) {
        return Ok(());
    }
    let hint = match names.as_slice() {
        [] => "the document has no VIP group".to_owned(),
        names => format!("the document has {}", names.join(", ")),
    };
    Err(Failure::new(Exit::NotFound, format!("VIP group {group:?} not found")).with_hint(hint))
}

/// Returns the lowest valid VRRP priority. Unless `no_quorum` is `strict`, priority 1 is reserved for a holder without
/// a lease.
fn min_priority(document: &Document) -> u8 {
    if document.fleet.no_quorum == NoQuorum::Strict { 1 } else { 2 }
}

fn find_vrrp_group<'a>(document: &'a Document, group: &str) -> Result<&'a model::Vip, Failure> {
    check_group_exists(document, group)?;
    document.held().find(|vip| vip.name == group).ok_or_else(|| {
        let hint = match document.vip(group).is_some_and(|vip| vip.trial) {
            true => format!("`lvsctl vip set {group} trial=false` makes the directors announce it"),
            false => "`lvsctl drain --director` moves traffic off a director".to_owned(),
        };
        Failure::usage(format!("VIP group {group} is routed and does not use VRRP")).with_hint(hint)
    })
}

/// Returns the groups of the virtual router of `group`, starting with that one.
fn find_router_groups<'a>(
    document: &'a Document,
    group: &str,
) -> Result<Vec<&'a model::Vip>, Failure> {
    let named = find_vrrp_group(document, group)?;
    let others = document.held().filter(|vip| vip.name != group && share_adverts(vip, named));
    Ok(std::iter::once(named).chain(others).collect())
}

fn set_coexistence(
    document: &mut Document,
    group: &str,
    coexist: Coexist,
    priority: u8,
) -> Result<(), Failure> {
    let named = find_vrrp_group(document, group)?.clone();
    for vip in document.vips.iter_mut().filter(|vip| share_adverts(vip, &named)) {
        vip.vrrp.coexist = coexist;
        vip.vrrp.priority = priority;
    }
    Ok(())
}

fn describe_adverts(group: &str, priority: u8, is_in_named_set: bool) -> String {
    if is_in_named_set {
        let highest = priority.saturating_sub(1).max(1);
        format!(
            "the set's holder or best standby advertises `{group}` with priority {highest} or less"
        )
    } else {
        format!("the holder advertises `{group}` with priority {priority}")
    }
}

fn render_result(response: &v1::ApplyResponse, adverts: &str, coexist: Coexist) -> String {
    let v1::ApplyResponse { revision, unchanged, changes, .. } = response;
    let mut text = if *unchanged {
        format!("revision {revision} already matches; nothing changed\n")
    } else {
        format!("revision {revision}\n")
    };
    for change in changes {
        text += &format!("  {change}\n");
    }
    if response.confirms > 0 {
        text += &format!("warning: this has confirmed revision {}\n", response.confirms);
    }
    text += &match coexist {
        Coexist::Contest => format!("{adverts}, and has the VIPs\n"),
        Coexist::Yield => {
            format!("{adverts}, and yields when another VRRP router is master\n")
        }
    };
    text
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::document::decode;

    use super::*;

    fn sample_document() -> Document {
        let yaml = "fleet: {name: blue}\nvips: [{name: web, addresses: [192.0.2.100], interface: eth0, vrrp: {vrid: 51}}]";
        decode(
            &lvsmesh_common::text::yaml(&lvsmesh_common::text::Text::decode(yaml.into()).unwrap())
                .unwrap(),
        )
        .unwrap()
    }

    #[test]
    fn vip_yield_reverts_the_document_change_of_vip_take() {
        let before = sample_document();
        let mut taken = before.clone();
        set_coexistence(&mut taken, "web", Coexist::Contest, 254).unwrap();
        let vrrp = &taken.vips[0].vrrp;
        assert_eq!((vrrp.coexist, vrrp.priority), (Coexist::Contest, 254));
        set_coexistence(&mut taken, "web", Coexist::Yield, 200).unwrap();
        assert_eq!(taken, before);
    }

    #[test]
    fn all_groups_of_a_virtual_router_are_taken_together() {
        let group = |name: &str, advert_interface: Option<&str>| {
            let mut vip = model::Vip::new(name, name, 51, Vec::new());
            vip.vrrp.interface = advert_interface.map(str::to_owned);
            vip
        };
        let vips = vec![group("a", Some("a")), group("b", Some("a")), group("c", None)];
        let mut document = Document { vips, ..Document::default() };
        set_coexistence(&mut document, "b", Coexist::Contest, 254).unwrap();
        assert!(document.vips.iter().map(|vip| vip.vrrp.priority).eq([254, 254, 200]));
    }

    #[test]
    fn vip_yield_defaults_to_lowest_valid_priority() {
        for policy in NoQuorum::ALL {
            let mut yielded = sample_document();
            yielded.fleet.no_quorum = policy;
            let priority = min_priority(&yielded);
            set_coexistence(&mut yielded, "web", Coexist::Yield, priority).unwrap();
            let faults =
                |document: &Document| decode(&lvsmesh_core::document::encode(document)).err();
            assert_eq!(faults(&yielded), None, "{policy:?}");
            yielded.vips[0].vrrp.priority -= 1;
            assert!(faults(&yielded).is_some(), "{policy:?}");
        }
    }

    #[test]
    fn unknown_group_is_not_found() {
        let failure =
            set_coexistence(&mut sample_document(), "wbe", Coexist::Contest, 254).unwrap_err();
        assert_eq!(failure.exit_code, Exit::NotFound);
        assert_eq!(failure.message, "VIP group \"wbe\" not found");
        assert_eq!(failure.hint.as_deref(), Some("the document has web"));
    }

    #[test]
    fn output_of_vip_take_and_vip_yield_states_the_advertised_priority() {
        let response = v1::ApplyResponse {
            revision: 7,
            changes: vec!["vips/web: vrrp.coexist yield -> contest".into()],
            ..Default::default()
        };
        let text = render_result(&response, &describe_adverts("web", 254, false), Coexist::Contest);
        assert!(
            text.starts_with(
                "revision 7\n  vips/web: vrrp.coexist yield -> contest\nthe holder advertises `web` with priority 254, and has "
            ),
            "{text}"
        );
        let repeated = v1::ApplyResponse { unchanged: true, changes: vec![], ..response };
        let text = render_result(&repeated, &describe_adverts("web", 1, false), Coexist::Yield);
        assert!(
            text.starts_with(
                "revision 7 already matches; nothing changed\nthe holder advertises `web` with priority 1, and yields "
            ),
            "{text}"
        );
    }
}
