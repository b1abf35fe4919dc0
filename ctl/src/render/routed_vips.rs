//! How the directors announce routed VIP groups.

use lvsmesh_core::command::Announcement;
use lvsmesh_core::routed_vips::Bfd;
use lvsmesh_proto::v1::{DirectorRoute, VipStatus};

use super::Align::{Left, Right};
use super::format_optional_columns;

/// Renders one row per director of each routed group. Returns an empty string if no group is routed.
pub(super) fn render_table<'a>(vips: impl Iterator<Item = &'a VipStatus>) -> String {
    let mut rows: Vec<[String; 7]> = Vec::new();
    for (vip, routed) in vips.filter_map(|vip| Some((vip, vip.routed.as_ref()?))) {
        let mut name = format!("{}  {}", vip.name, vip.addresses.join(", "));
        rows.extend(routed.directors.iter().map(|it| route_row(std::mem::take(&mut name), it)));
        if routed.directors.is_empty() {
            rows.push([&name, "none", "", "", "", "", ""].map(str::to_owned));
        }
    }
    let headings = [
        ("ROUTED VIP", Left),
        ("DIRECTOR", Left),
        ("ROUTE", Left),
        ("BGP", Left),
        ("BFD", Left),
        ("PACKETS/S", Right),
        ("", Left),
    ];
    format_optional_columns(headings, &rows)
}

fn route_row(group: String, route: &DirectorRoute) -> [String; 7] {
    let count = |up: usize| match route.route().is_some() && route.sessions_unknown.is_empty() {
        true => format!("{up}/{} up", route.sessions.len()),
        false => "unknown".to_owned(),
    };
    let bgp = count(route.sessions.iter().filter(|it| it.state == "Established").count());
    let off = !route.sessions.is_empty()
        && route.sessions.iter().all(|it| it.bfd_state() == Some(Bfd::Off));
    let bfd = if off {
        "off".to_owned()
    } else {
        count(route.sessions.iter().filter(|it| it.bfd_state() == Some(Bfd::Up)).count())
    };
    let counted = route.route().is_some() && route.packets_unknown.is_empty();
    let packets = if counted { route.packets_per_second.to_string() } else { "-".to_owned() };
    let reason = if route.reason.is_empty() { &route.sessions_unknown } else { &route.reason };
    let (state, reason) = (route_state(route).to_owned(), super::escape_to_one_line(reason));
    [group, route.director.clone(), state, bgp, bfd, packets, reason]
}

/// Returns the name of the announcement state as the router sees it, or `unknown`.
pub(crate) fn route_state(route: &DirectorRoute) -> &'static str {
    route.route().map_or("unknown", |it| it.effective().name())
}

/// Returns one line for each undrained director whose route is not ready.
pub(super) fn degraded_reasons(vip: &VipStatus) -> Vec<String> {
    let Some(routed) = &vip.routed else { return Vec::new() };
    let name = &vip.name;
    if vip.holder.is_empty() {
        return vec![unserved_message(vip)];
    }
    let mut lines = Vec::new();
    for route in routed.directors.iter().filter(|it| !it.drained) {
        let state = route_state(route);
        if state != Announcement::Ready.name() {
            lines.push(format!("the route of {} to VIP group {name} is {state}", route.director));
        }
    }
    lines
}

/// Returns the message for a VIP group, routed or not, that no director serves.
pub(crate) fn unserved_message(vip: &VipStatus) -> String {
    let problem = if vip.routed.is_some() {
        "is not announced by any reachable director"
    } else {
        "has no holder"
    };
    format!("VIP group {} {problem}", vip.name)
}
