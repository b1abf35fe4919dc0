use super::*;
use crate::kernel_diff::ServiceKey;
use crate::kernel_target::SorryView;

/// Builds one real server per letter: `u` up, `f` failed, `k` kept by `min_healthy`, `d` drained, `s` suspect,
/// `S` suspect with its weight.
fn servers(letters: &str) -> Vec<RealServerView> {
    let server = |(letter, port): (char, u16)| RealServerView {
        address: ([192, 0, 2, 1], port).into(),
        weight: u32::from(!"ds".contains(letter)),
        node: None,
        failing: "fk".contains(letter),
        serving: letter != 'f',
        reason: (letter != 'u').then(String::new),
        meant: "ud".contains(letter),
        drained: letter == 'd',
        suspect: "sS".contains(letter),
        is_spare_family: false,
    };
    letters.chars().zip(1..).map(server).collect()
}

fn service_view(letters: &str) -> ServiceView {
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

fn verdict_summary(facts: &Facts, view: &ServiceView) -> String {
    let verdict = facts.verdict(view);
    let kinds = verdict.0.iter().map(Reason::kind);
    [verdict.level().name()].into_iter().chain(kinds).collect::<Vec<_>>().join(" ")
}

#[test]
fn pool_health_decides_verdict_when_holder_is_healthy() {
    let verdict_of = |letters| verdict_summary(&Facts::held(true), &service_view(letters));
    assert_eq!(verdict_of("uu"), "serving");
    assert_eq!(verdict_of("ud"), "serving");
    assert_eq!(verdict_of("uf"), "degraded real-servers-down");
    assert_eq!(verdict_of("uk"), "degraded real-servers-down");
    assert_eq!(verdict_of("us"), "degraded real-servers-suspect");
    assert_eq!(verdict_of("Ss"), "unknown real-servers-suspect");
    assert_eq!(verdict_of("kf"), "unknown all-failing");
    for letters in ["ff", "dd", "df", ""] {
        assert_eq!(verdict_of(letters), "down no-real-server");
    }
}

#[test]
fn service_on_sorry_pool_is_down_but_not_an_outage() {
    let sorry = SorryView {
        pool: "sorry".into(),
        because: Some("none".into()),
        real_servers: servers("u"),
    };
    let verdict =
        Facts::held(true).verdict(&ServiceView { sorry: vec![sorry], ..service_view("f") });
    assert_eq!((verdict.level(), verdict.is_outage()), (Level::Down, false));
    assert_eq!(verdict.failure().map(Reason::kind), Some("sorry-pool"));
}

#[test]
fn holder_problems_affect_verdict_despite_healthy_servers() {
    let verdict_of =
        |holding| verdict_summary(&Facts { holding, ..Facts::default() }, &service_view("uu"));
    let verdict_with_holder = |change: fn(&mut Holder)| {
        let mut holder = Holder::default();
        change(&mut holder);
        verdict_of(Holding::By(holder))
    };
    assert_eq!(verdict_of(Holding::Nobody), "down no-holder");
    assert_eq!(verdict_of(Holding::Unknown), "unknown holder-unknown");
    assert_eq!(verdict_with_holder(|it| it.unleased = true), "degraded no-lease");
    assert_eq!(
        verdict_with_holder(|it| it.unclaimable = [("www".into(), String::new())].into()),
        "down vip-unclaimed"
    );
    assert_eq!(
        verdict_with_holder(|it| it.unclaimable = [("other".into(), String::new())].into()),
        "serving"
    );
    assert_eq!(verdict_with_holder(|it| it.silent = ["www".into()].into()), "unknown vip-silent");
    assert_eq!(
        verdict_with_holder(|it| it.disconnected = ["www".into()].into()),
        "unknown disconnected"
    );
    assert_eq!(
        verdict_with_holder(|it| it.refused = ["fwmark 1".into()].into()),
        "down not-in-kernel"
    );
}

#[test]
fn unrunnable_check_makes_verdict_degraded_or_unknown() {
    let verdict_of = |count| {
        let unchecked = [("web".to_owned(), (count, "no such program".to_owned()))].into();
        verdict_summary(&Facts { unchecked, ..Facts::held(true) }, &service_view("uu"))
    };
    assert_eq!(verdict_of(1), "degraded check-cannot-run");
    assert_eq!(verdict_of(2), "unknown check-cannot-run");
}

#[test]
fn data_path_fault_never_triggers_rollback() {
    for (clients_fail, expected) in
        [(true, "unknown clients-fail"), (false, "degraded path-suspect")]
    {
        let paths = [("web".into(), Fault { clients_fail, ..Fault::default() })].into();
        let facts = Facts { paths, ..Facts::held(true) };
        assert_eq!(verdict_summary(&facts, &service_view("u")), expected);
        assert_eq!(facts.verdict(&service_view("u")).failure(), None);
    }
}

#[test]
fn full_servers_degrade_a_service_but_trigger_no_rollback() {
    let facts = Facts { full: ["web".into()].into(), ..Facts::held(true) };
    assert_eq!(verdict_summary(&facts, &service_view("u")), "degraded real-servers-full");
    assert_eq!(facts.verdict(&service_view("u")).failure(), None);
}

#[test]
fn a_failed_ipv6_session_leaves_ipv4_services_serving() {
    let route = Route {
        announcement: Announcement::Ready,
        export: Export::of_both(Export::Yes, Export::No),
    };
    let routed =
        [("www".into(), Announced::from_routes([(Some(route), false)].into_iter()))].into();
    let facts = Facts { routed, ..Facts::default() };
    for (families, expected) in [
        (&[false][..], "serving"),
        (&[true], "down not-announced"),
        (&[false, true], "unknown family-not-announced"),
    ] {
        let listens = families.iter().map(|&ipv6| ServiceKey::Mark { ipv6, mark: 1 }).collect();
        assert_eq!(
            verdict_summary(&facts, &ServiceView { listens, ..service_view("u") }),
            expected
        );
    }
}

#[test]
fn group_in_a_named_set_depends_only_on_its_own_holder() {
    let verdict_of = |default: bool, named: Holding| {
        let in_named_sets = [("www".to_owned(), Arc::new(named))].into();
        verdict_summary(&Facts { in_named_sets, ..Facts::held(default) }, &service_view("u"))
    };
    let contested = Holder { contested: ["www".into()].into(), ..Holder::default() };
    let refusing = Holder { refused: ["fwmark 1".into()].into(), ..Holder::default() };
    assert_eq!(verdict_of(false, Holding::By(Holder::default())), "serving");
    assert_eq!(verdict_of(true, Holding::Nobody), "down no-holder");
    assert_eq!(verdict_of(true, Holding::Foreign), "unknown vip-silent");
    assert_eq!(verdict_of(true, Holding::By(contested)), "unknown several-holders");
    assert_eq!(verdict_of(true, Holding::By(refusing)), "down not-in-kernel");
}
