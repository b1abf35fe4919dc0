//! Keywords of health check blocks.

use super::definition::{Context, Keyword, changed, imported, not_needed, unsupported};

const BFD_NOTE: &str = "there is no BFD check";
const CERTIFICATE_NOTE: &str = "health checks send no client certificate";
const TLS_COMPLIANT_NOTE: &str = "a connection that closes early counts as a failure";
const SCRIPT_NOTE: &str =
    "the script goes in `checks.script` in `agent.toml`; the document refers to it by name";
const SOURCE_ADDRESS_NOTE: &str =
    "`pools[].check.source`, and `checks.source_addresses` in `agent.toml`; not a VIP or for pings";

pub(super) const CONNECTION: &[Keyword] = &[
    imported("connect_port", "`pools[].check.port`"),
    unsupported("connect_ip", "a real server is probed at its own address"),
    imported("bindto", SOURCE_ADDRESS_NOTE),
    imported("bind_to", SOURCE_ADDRESS_NOTE).older_versions_only(),
    unsupported("bind_if", "routing selects the interface: use `fwmark` with a routing rule"),
    unsupported("bind_port", "the kernel selects a free source port for each probe"),
    imported("fwmark", "`pools[].check.fwmark`"),
];

pub(super) const TIMING: &[Keyword] = &[
    imported("delay_loop", "`pools[].check.interval`"),
    imported("connect_timeout", "`pools[].check.timeout`"),
    imported("retry", "`pools[].check.retries`"),
    imported("delay_before_retry", "`pools[].check.delay_before_retry`"),
    not_needed("warmup", "probes are spread over the interval automatically"),
    imported("alpha", "`pools[].new_servers: down`"),
    not_needed("log_all_failures", "`lvsctl status` shows why a real server is down"),
];

pub(super) const HTTP: &[Keyword] = &[
    imported("url", "`pools[].check`").with_block(Context::Url),
    imported("nb_get_retry", "`pools[].check.retries`"),
    changed("http_protocol", "probes use HTTP/1.1"),
    not_needed(
        "fast_recovery",
        "a real server already recovers after one successful check (`pools[].check.rise` is 1)",
    ),
    imported("virtualhost", "`pools[].check.host`, or a `Host` header"),
    imported("enable_sni", "`pools[].check.host`"),
    imported("sni_name", "`pools[].check.host`").newer_versions_only(),
    not_needed("tls_compliant", TLS_COMPLIANT_NOTE).newer_versions_only(),
];

pub(super) const URL: &[Keyword] = &[
    imported("path", "`pools[].check.path`"),
    imported("digest", "`pools[].check.digest`"),
    imported("status_code", "`pools[].check.status`"),
    imported("virtualhost", "`pools[].check.host`, or a `Host` header"),
    imported("regex", "`pools[].check.body`"),
    unsupported("regex_no_match", "negated matches are not supported: `check.body` must match"),
    imported("regex_options", "flags in `pools[].check.body`, such as `(?i)`"),
    not_needed("regex_stack", "the regular expression engine needs no stack setting"),
    unsupported("regex_min_offset", "the whole body is searched"),
    unsupported("regex_max_offset", "the whole body is searched"),
    not_needed("tls_compliant", TLS_COMPLIANT_NOTE).newer_versions_only(),
];

pub(super) const SMTP: &[Keyword] = &[
    imported("helo_name", "`pools[].check.helo`"),
    imported("host", "a check of its own, unless it has another address than the real server")
        .with_block(Context::SmtpHost),
];

pub(super) const DNS: &[Keyword] =
    &[imported("type", "`pools[].check.record`"), imported("name", "`pools[].check.name`")];

pub(super) const MISC: &[Keyword] = &[
    imported("misc_path", SCRIPT_NOTE),
    imported("misc_timeout", "`pools[].check.timeout`"),
    imported(
        "misc_dynamic",
        "`pools[].check.dynamic`. The exit statuses 126 and 127 are no weights",
    ),
    imported("user", "`checks.script.NAME.user`"),
];

pub(super) const BFD: &[Keyword] = &[unsupported("name", BFD_NOTE), unsupported("alpha", BFD_NOTE)];

pub(super) const UDP: &[Keyword] = &[
    imported("payload", "`pools[].check.payload`"),
    imported("require_reply", "`pools[].check.reply`"),
    imported(
        "min_reply_length",
        "`pools[].check.reply`, padded to this length with `X` (any hex digit)",
    ),
    changed("max_reply_length", "replies of any length are accepted"),
];

pub(super) const FILE: &[Keyword] = &[
    imported("track_file", "`pools[].check.file`"),
    imported("weight", "only 0"),
    unsupported("dynamic", "a file check cannot change a real server's weight"),
];

pub(super) const SSL: &[Keyword] = &[
    unsupported("password", CERTIFICATE_NOTE),
    unsupported("ca", "imported checks verify no certificate"),
    unsupported("certificate", CERTIFICATE_NOTE),
    unsupported("key", CERTIFICATE_NOTE),
];
