//! How the directors announce routed VIP groups.

use lvsmesh_core::command::Announcement;
use lvsmesh_proto::v1::{DirectorRoute, VipStatus};

use super::Align::{Left, Right};
use super::columns;

/// One row for each director of each routed group; empty if there is none.
pub(super) fn table<'a>(vips: impl Iterator<Item = &'a VipStatus>) -> String {
    let mut rows: Vec<[String; 7]> = Vec::new();
    for (vip, routed) in vips.filter_map(|vip| Some((vip, vip.routed.as_ref()?))) {
        let mut name = format!("{}  {}", vip.name, vip.addresses.join(", "));
        rows.extend(routed.directors.iter().map(|it| row(std::mem::take(&mut name), it)));
        if routed.directors.is_empty() {
            rows.push([&name, "none", "", "", "", "", ""].map(str::to_owned));
        }
    }
    if rows.is_empty() {
        return String::new();
    }
    columns(
        [
            ("ROUTED VIP", Left),
            ("DIRECTOR", Left),
            ("ROUTE", Left),
            ("BGP", Left),
            ("BFD", Left),
            ("PACKETS/S", Right),
            ("", Left),
        ],
        &rows,
        "",
    )
}

fn row(group: String, route: &DirectorRoute) -> [String; 7] {
    let count = |up: usize| match route.route().is_some() && route.sessions_unknown.is_empty() {
        true => format!("{up}/{} up", route.sessions.len()),
        false => "unknown".to_owned(),
    };
    let bgp = count(route.sessions.iter().filter(|it| it.state == "Established").count());
    let off = !route.sessions.is_empty() && route.sessions.iter().all(|it| it.bfd == "off");
    let bfd = if off {
        "off".to_owned()
    } else {
        count(route.sessions.iter().filter(|it| it.bfd == "up").count())
    };
    let counted = route.route().is_some() && route.packets_unknown.is_empty();
    let packets = if counted { route.packets_per_second.to_string() } else { "-".to_owned() };
    let why = if route.reason.is_empty() { &route.sessions_unknown } else { &route.reason };
    [
        group,
        route.director.clone(),
        state(route).to_owned(),
        bgp,
        bfd,
        packets,
        super::one_line(why),
    ]
}

/// The announcement as a router receives it.
pub(crate) fn state(route: &DirectorRoute) -> &'static str {
    route.route().map_or("unknown", |it| it.effective().name())
}

/// One line for each director that should carry traffic and does not, or may not.
pub(super) fn degraded(vip: &VipStatus) -> Vec<String> {
    let Some(routed) = &vip.routed else { return Vec::new() };
    let name = &vip.name;
    if vip.holder.is_empty() {
        return vec![dark(vip)];
    }
    let unready =
        routed.directors.iter().filter(|it| !it.drained && state(it) != Announcement::Ready.name());
    unready
        .map(|it| format!("the route of {} to VIP group {name} is {}", it.director, state(it)))
        .collect()
}

/// The line for a group of either kind that no director serves.
pub(crate) fn dark(vip: &VipStatus) -> String {
    let what = if vip.routed.is_some() {
        "is not announced by any reachable director"
    } else {
        "has no holder"
    };
    format!("VIP group {} {what}", vip.name)
}
