use super::*;
use crate::kernel_planner::SorryView;
use crate::plan::ServiceKey;

/// One letter for each real server: up, failed, kept by `min_healthy`, drained.
fn servers(letters: &str) -> Vec<RealServerView> {
    let server = |(letter, port): (char, u16)| RealServerView {
        address: ([192, 0, 2, 1], port).into(),
        weight: u32::from(letter != 'd'),
        node: None,
        failing: "fk".contains(letter),
        serving: letter != 'f',
        reason: (letter != 'u').then(String::new),
        meant: "ud".contains(letter),
        drained: letter == 'd',
    };
    letters.chars().zip(1..).map(server).collect()
}

fn view(letters: &str) -> ServiceView {
    ServiceView {
        name: "web".into(),
        vip: "www".into(),
        pool: "web".into(),
        listens: vec![ServiceKey::Mark { ipv6: false, mark: 1 }],
        scheduler: "rr",
        real_servers: servers(letters),
        shortage: None,
        sorry: Vec::new(),
    }
}

fn told(facts: &Facts, view: &ServiceView) -> String {
    let verdict = facts.verdict(view);
    let kinds = verdict.0.iter().map(Reason::kind);
    [verdict.level().name()].into_iter().chain(kinds).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_pool_decides_under_a_sound_holder() {
    let of = |letters| told(&Facts::held(true), &view(letters));
    assert_eq!(of("uu"), "serving");
    assert_eq!(of("ud"), "serving");
    assert_eq!(of("uf"), "degraded real-servers-down");
    assert_eq!(of("uk"), "degraded real-servers-down");
    assert_eq!(of("kf"), "unknown all-failing");
    for letters in ["ff", "dd", "df", ""] {
        assert_eq!(of(letters), "down no-real-server");
    }
}

#[test]
fn a_sorry_pool_is_down_and_answers() {
    let sorry = SorryView {
        pool: "sorry".into(),
        because: Some("none".into()),
        real_servers: servers("u"),
    };
    let verdict = Facts::held(true).verdict(&ServiceView { sorry: vec![sorry], ..view("f") });
    assert_eq!((verdict.level(), verdict.is_dark()), (Level::Down, false));
    assert_eq!(verdict.failure().map(Reason::kind), Some("sorry-pool"));
}

#[test]
fn healthy_real_servers_do_not_make_up_for_the_holder() {
    let of = |holding| told(&Facts { holding, ..Facts::default() }, &view("uu"));
    let by = |change: fn(&mut Holder)| {
        let mut holder = Holder::default();
        change(&mut holder);
        of(Holding::By(holder))
    };
    assert_eq!(of(Holding::Nobody), "down no-holder");
    assert_eq!(of(Holding::Unknown), "unknown holder-unknown");
    assert_eq!(by(|it| it.unleased = true), "degraded no-lease");
    assert_eq!(
        by(|it| it.unclaimable = [("www".into(), String::new())].into()),
        "down vip-unclaimed"
    );
    assert_eq!(by(|it| it.unclaimable = [("other".into(), String::new())].into()), "serving");
    assert_eq!(by(|it| it.silent = ["www".into()].into()), "unknown vip-silent");
    assert_eq!(by(|it| it.disconnected = ["www".into()].into()), "unknown disconnected");
    assert_eq!(by(|it| it.refused = ["fwmark 1".into()].into()), "down not-in-kernel");
}

#[test]
fn a_check_that_cannot_run_has_not_passed() {
    let of = |count| {
        let unchecked = [("web".to_owned(), (count, "no such program".to_owned()))].into();
        told(&Facts { unchecked, ..Facts::held(true) }, &view("uu"))
    };
    assert_eq!(of(1), "degraded check-cannot-run");
    assert_eq!(of(2), "unknown check-cannot-run");
}

#[test]
fn evidence_from_the_data_path_never_rolls_back() {
    for (clients_fail, expected) in
        [(true, "unknown clients-fail"), (false, "degraded path-suspect")]
    {
        let paths = [("web".into(), Fault { clients_fail, ..Fault::default() })].into();
        let facts = Facts { paths, ..Facts::held(true) };
        assert_eq!(told(&facts, &view("u")), expected);
        assert_eq!(facts.verdict(&view("u")).failure(), None);
    }
}

#[test]
fn a_failed_ipv6_session_leaves_ipv4_services_serving() {
    let route = Route {
        announcement: Announcement::Ready,
        export: Export::of_both(Export::Yes, Export::No),
    };
    let routed = [("www".into(), Announced::by([(Some(route), false)].into_iter()))].into();
    let facts = Facts { routed, ..Facts::default() };
    for (families, expected) in [
        (&[false][..], "serving"),
        (&[true], "down not-announced"),
        (&[false, true], "unknown family-not-announced"),
    ] {
        let listens = families.iter().map(|&ipv6| ServiceKey::Mark { ipv6, mark: 1 }).collect();
        assert_eq!(told(&facts, &ServiceView { listens, ..view("u") }), expected);
    }
}
