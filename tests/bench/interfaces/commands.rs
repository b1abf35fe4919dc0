//! The `lvsctl` commands that the benchmark runs, and those that it leaves out.

/// What a sequence of commands needs besides a VIP group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Nothing,
    Service,
    /// A kernel with IPVS, and a service.
    Ipvs,
    /// A director that holds the VIPs. Without IPVS, a fleet with a service has none.
    Holder,
}

/// Each sequence leaves the fleet as it found it.
///
/// `SERVER` is a real server of the service `s0`, and `LAST` the last word that the previous command printed. `> FILE`
/// saves the output. `current.yaml` has the fleet's document, and `changed.yaml` differs in one key of the group `g0`.
/// The file `scratch` does not exist when a sequence starts.
pub(crate) const SEQUENCES: &[(Need, &[&str])] = &[
    (Need::Nothing, &["status"]),
    (Need::Nothing, &["status -o json"]),
    (Need::Nothing, &["top --once"]),
    (Need::Nothing, &["vip status"]),
    (Need::Nothing, &["explain g0"]),
    (Need::Service, &["explain s0"]),
    (Need::Service, &["pool list"]),
    (Need::Nothing, &["doctor"]),
    (Need::Nothing, &["doctor --all"]),
    (Need::Nothing, &["debug bundle -f scratch"]),
    (Need::Nothing, &["node list"]),
    (Need::Nothing, &["node describe m-1"]),
    (Need::Nothing, &["node can-stop m-2"]),
    (Need::Nothing, &["get"]),
    (Need::Nothing, &["edit"]),
    (Need::Nothing, &["lint -f current.yaml"]),
    (Need::Nothing, &["simulate -f current.yaml"]),
    (Need::Nothing, &["simulate --kill m-1"]),
    (Need::Nothing, &["diff -f changed.yaml"]),
    (Need::Ipvs, &["diff --kernel"]),
    (Need::Nothing, &["plan -f changed.yaml"]),
    (Need::Nothing, &["plan --try -f changed.yaml"]),
    (Need::Nothing, &["apply --dry-run -f changed.yaml"]),
    (Need::Nothing, &["apply --yes -f changed.yaml", "trace", "rollback"]),
    (Need::Nothing, &["vip set g0 vrrp.priority=150", "vip set g0 vrrp.priority=200 --yes"]),
    (
        Need::Nothing,
        &[
            "fleet set failback=immediate --confirm-within 1h",
            "confirm",
            "fleet set failback=never",
        ],
    ),
    (
        Need::Nothing,
        &["vip add extra 198.19.0.1 interface=eth0 vrrp.vrid=255 --yes", "vip remove extra --yes"],
    ),
    (
        Need::Service,
        &[
            "pool add extra real_servers=[{\"address\":\"SERVER\",\"port\":80}] check=none",
            "pool set extra slow_start=10s",
            "service add extra vip=g0 port=60000 forwarding=nat pool=extra --yes",
            "service set extra scheduler=rr --yes",
            "service remove extra --yes",
            "pool remove extra",
        ],
    ),
    (
        Need::Service,
        &[
            "realserver add 10.0.0.1:80 --pool p0 --yes",
            "realserver set 10.0.0.1:80 --weight 2",
            "realserver remove 10.0.0.1:80 --drain 0 --yes",
        ],
    ),
    (Need::Service, &["drain SERVER --yes", "undrain SERVER"]),
    (Need::Service, &["override SERVER --weight 2", "override SERVER --clear"]),
    (Need::Nothing, &["history"]),
    (Need::Nothing, &["events"]),
    (Need::Nothing, &["export keepalived > scratch", "import keepalived scratch"]),
    (Need::Service, &["export ipvsadm > scratch", "import ipvsadm scratch --vip-routed"]),
    (
        Need::Nothing,
        &[
            "snapshot save scratch",
            "snapshot inspect scratch",
            "snapshot restore scratch --dry-run",
        ],
    ),
    (Need::Ipvs, &["probe s0"]),
    (Need::Ipvs, &["ipvs list"]),
    (Need::Ipvs, &["ipvs list --all"]),
    (Need::Ipvs, &["ipvs stats"]),
    (Need::Ipvs, &["ipvs rate"]),
    (Need::Ipvs, &["ipvs conns"]),
    (Need::Ipvs, &["ipvs timeouts"]),
    (Need::Ipvs, &["ipvs daemon"]),
    (Need::Ipvs, &["ipvs zero"]),
    (Need::Ipvs, &["ipvs save > scratch", "ipvs restore --node m-1 -f scratch --dry-run"]),
    (Need::Ipvs, &["import kernel --node m-1 --vip-routed"]),
    (Need::Nothing, &["token create --roles realserver", "token revoke LAST"]),
    (Need::Nothing, &["token list"]),
    (Need::Nothing, &["ca status"]),
    (
        Need::Nothing,
        &[
            "operator create guest --role viewer -f scratch",
            "operator list",
            "login scratch --as guest",
            "context list",
            "context use guest",
            "context remove guest",
            "operator revoke guest",
        ],
    ),
    (Need::Nothing, &["auth whoami"]),
    (Need::Nothing, &["auth can-i --list"]),
    (Need::Nothing, &["open --qr"]),
    (Need::Nothing, &["upgrade status"]),
    (Need::Nothing, &["completion bash"]),
    (Need::Nothing, &["version"]),
    // Last, because the directors may still be busy with it afterwards.
    (Need::Holder, &["failover"]),
];

/// The commands that [`SEQUENCES`] lacks, each with the reason.
pub(crate) const EXCLUDED: &[(&str, &str)] = &[
    ("snmp", "it is a server, and is measured in the row `SNMP`"),
    ("node down", "it needs a failed director"),
    ("node remove", "it cannot be undone"),
    ("ca rotate", "it cannot be undone, and runs on in the background"),
    ("upgrade finalize", "it does nothing in a new fleet"),
    ("vip take", "it needs another VRRP router"),
    ("vip yield", "it needs another VRRP router"),
];

/// Whether `line` is `command`, with or without further arguments.
pub(crate) fn is_command(line: &str, command: &str) -> bool {
    line.strip_prefix(command).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

/// Returns the commands in the generated reference that are neither run nor excluded.
pub(crate) fn forgotten() -> Vec<&'static str> {
    let reference = include_str!("../../../docs/reference/lvsctl.md");
    let commands: Vec<&str> =
        reference.lines().filter_map(|line| line.strip_prefix("### lvsctl ")).collect();
    assert!(commands.contains(&"status"), "the reference has a heading for each command");
    let run = SEQUENCES.iter().flat_map(|(_, lines)| lines.iter().copied());
    let known: Vec<&str> = run.chain(EXCLUDED.iter().map(|(command, _)| *command)).collect();
    commands.into_iter().filter(|it| !known.iter().any(|line| is_command(line, it))).collect()
}
