//! Words of checks.

use super::definition::{Context, Keyword, changed, idle, not, taken};

const OWN: &str = "belongs to a health check that lvsmesh does not have";
const TLS: &str = "a connection that closes early counts as a failure";
const PROGRAM: &str =
    "the script goes in `checks.script` in `agent.toml`; the document refers to it by name";
const SOURCE: &str = "probes follow the system's routing";
const ADDRESS: &str = "a fixed source address cannot apply to every director: set the directors' network in `pools[].check.source`";

/// Where a check connects to.
pub(super) const CONNECTION: &[Keyword] = &[
    taken("connect_port", "`pools[].check.port`"),
    not("connect_ip", "a real server is probed at its own address"),
    not("bindto", ADDRESS),
    not("bind_to", ADDRESS).old(),
    not("bind_if", SOURCE),
    not("bind_port", SOURCE),
    taken("fwmark", "`pools[].check.fwmark`"),
];

/// When it is done.
pub(super) const TIMING: &[Keyword] = &[
    taken("delay_loop", "`pools[].check.interval`"),
    taken("connect_timeout", "`pools[].check.timeout`"),
    taken("retry", "`pools[].check.retries`"),
    taken("delay_before_retry", "`pools[].check.delay_before_retry`"),
    idle("warmup", "probes are spread over the interval automatically"),
    taken("alpha", "`pools[].new_servers: down`"),
    idle("log_all_failures", "`lvsctl status` shows why a real server is down"),
];

pub(super) const TCP: &[Keyword] = &[taken(
    "nb_get_retry",
    "`pools[].check.retries`; keepalived 2.2.7 ignores the keyword here and retries once",
)
.old()];

/// Where another machine would be asked.
pub(super) const FOREIGN_CONNECTION: &[Keyword] = &[
    not("connect_ip", OWN),
    not("connect_port", OWN),
    not("bindto", OWN),
    not("bind_if", OWN),
    not("bind_port", OWN),
    not("fwmark", OWN),
];

/// And when.
pub(super) const FOREIGN_TIMING: &[Keyword] = &[
    not("delay_loop", OWN),
    not("connect_timeout", OWN),
    not("retry", OWN),
    not("delay_before_retry", OWN),
    not("warmup", OWN),
    not("alpha", OWN),
    not("log_all_failures", OWN),
];

pub(super) const HTTP: &[Keyword] = &[
    taken("url", "`pools[].check`").holding(Context::Url),
    taken("nb_get_retry", "`pools[].check.retries`"),
    changed("http_protocol", "probes use HTTP/1.1"),
    idle(
        "fast_recovery",
        "a real server already recovers after one successful check (`pools[].check.rise` is 1)",
    ),
    taken("virtualhost", "`pools[].check.host`"),
    idle("enable_sni", "SNI is always sent"),
    taken("sni_name", "`pools[].check.host`").newer(),
    idle("tls_compliant", TLS).newer(),
];

pub(super) const URL: &[Keyword] = &[
    taken("path", "`pools[].check.path`"),
    taken("digest", "`pools[].check.digest`"),
    taken("status_code", "`pools[].check.status`"),
    taken("virtualhost", "`pools[].check.host`"),
    taken("regex", "`pools[].check.body`"),
    not("regex_no_match", "negated matches are not supported: `check.body` must match"),
    not("regex_options", "put the options into the regular expression, such as `(?i)`"),
    idle("regex_stack", "the regular expression engine needs no stack setting"),
    not("regex_min_offset", "the whole body is searched"),
    not("regex_max_offset", "the whole body is searched"),
    idle("tls_compliant", TLS).newer(),
];

pub(super) const SMTP: &[Keyword] = &[
    taken("helo_name", "`pools[].check.helo`"),
    not("host", "a real server is probed at its own address").holding(Context::SmtpHost),
];

pub(super) const DNS: &[Keyword] =
    &[taken("type", "`pools[].check.record`"), taken("name", "`pools[].check.name`")];

pub(super) const MISC: &[Keyword] = &[
    taken("misc_path", PROGRAM),
    taken("misc_timeout", "`pools[].check.timeout`"),
    taken("misc_dynamic", "`pools[].check.dynamic`"),
    taken("user", "`checks.script.NAME.user`"),
];

pub(super) const BFD: &[Keyword] = &[not("name", OWN), not("alpha", OWN)];

pub(super) const UDP: &[Keyword] = &[
    taken("payload", "`pools[].check.payload`"),
    taken("require_reply", "`pools[].check.reply`"),
    taken(
        "min_reply_length",
        "`pools[].check.reply`, padded to this length with `X` (any hex digit)",
    ),
    changed("max_reply_length", "replies of any length are accepted"),
];

pub(super) const FILE: &[Keyword] = &[
    taken("track_file", "`pools[].check.file`"),
    taken("weight", "only 0"),
    not("dynamic", "a file check cannot change a real server's weight"),
];

pub(super) const SSL: &[Keyword] =
    &[not("password", OWN), not("ca", OWN), not("certificate", OWN), not("key", OWN)];
