//! Why a key or a value is rejected. A message includes its cause, because a [`super::Fault`] keeps only the text.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use http::uri::InvalidUri;
use lvsmesh_core::model::text::duration;
use tracing_subscriber::filter::ParseError;

#[derive(Debug, thiserror::Error)]
pub(super) enum KeyError {
    #[error("is missing")]
    Missing,
    #[error("unknown key; did you mean `{suggestion}`?")]
    Misspelt { suggestion: &'static str },
    #[error("unknown key; expected one of {}", known_keys.join(", "))]
    Unknown { known_keys: Vec<&'static str> },
    #[error("unknown key; expected one of {}; is its `[section]` line commented out?", known_keys.join(", "))]
    UnknownAtTopLevel { known_keys: Vec<&'static str> },
    #[error("required with {other_key}")]
    RequiredWith { other_key: &'static str },
    #[error(
        "the profile `{profile}` sets this automatically; remove the key, or choose another profile"
    )]
    SetByProfile { profile: &'static str },
    #[error("has no effect unless listen.page enables the web UI")]
    WebUiDisabled,
    #[error("this name is also used in `checks.commands`")]
    DuplicateCheckName,
    #[error("this name is already used in `track`")]
    DuplicateTrackerName,
    #[error(
        "only directors can use `track`; for a real server, use a health check with `by: agent`"
    )]
    TrackOnRealServer,
    #[error("cannot be combined with `weight`")]
    MandatoryWithWeight,
    #[error("only directors announce VIPs")]
    RoutingOnRealServer,
    #[error("cannot be set together with routing.bird")]
    FrrWithBird,
    #[error("expected either `vip`, or `service` with an optional `real_server`")]
    InvalidNotifySubject,
    #[error("needs `vip` and `on = [\"master\"]`")]
    EnsureWithoutMaster,
    #[error("needs `ensure`; other notify scripts are never killed")]
    TimeoutWithoutEnsure,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("expected {expected}, found {found}")]
    WrongType { expected: &'static str, found: &'static str },
    #[error("the list is empty: expected at least one item")]
    EmptyList,
    #[error("`{item}` is listed twice")]
    Duplicate { item: String },
    #[error("{key}: {cause}")]
    InEntry { key: String, cause: Box<Self> },
    #[error("{key}: {cause}; quote a name with a dot: \"eth0.5\"")]
    InInterfaceEntry { key: String, cause: Box<Self> },
    #[error("`{text}` is not one of {}", allowed.join(", "))]
    NotOneOf { text: String, allowed: Vec<&'static str> },
    #[error("invalid role `{text}`: expected \"director\" or \"realserver\"")]
    UnknownRole { text: String },
    #[error("invalid state `{text}`: expected {}", allowed.join(", ").to_lowercase())]
    UnknownState { text: String, allowed: &'static [&'static str] },
    #[error("expected a number from {min} to {max}, found {found}")]
    NotInRange { min: i64, max: i64, found: toml::Value },
    #[error("expected a non-negative number, found {found}")]
    NotACount { found: toml::Value },
    #[error("`{}` is not an absolute path", path.display())]
    RelativePath { path: PathBuf },
    #[error("invalid log filter `{text}`: {cause}")]
    LogFilter { text: String, cause: ParseError },
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    Command(#[from] CommandError),
}

impl ValueError {
    pub(super) fn wrong_type(expected: &'static str, value: &toml::Value) -> Self {
        Self::WrongType { expected, found: value.type_str() }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum NameError {
    #[error("`{name}` has {} characters; 1 to 63 are allowed", name.len())]
    Length { name: String },
    #[error("`{name}` has characters other than [a-z0-9-]")]
    Characters { name: String },
    #[error("invalid host name `{name}`: expected a name such as lvs-1.example.org")]
    Host { name: String },
    #[error(
        "invalid interface name {name:?}: expected a network interface of 1 to {max_len} bytes, \
         without `/`, `:` or spaces"
    )]
    Interface { name: String, max_len: usize },
    #[error("invalid name {name:?}: expected text without control characters and quotes")]
    Instance { name: String },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AddressError {
    #[error("invalid address `{text}`: expected an IP address without port or prefix length")]
    InvalidIp { text: String },
    #[error("`{address}` is not a unicast address")]
    NotUnicast { address: IpAddr },
    #[error("invalid address `{text}`: expected ADDRESS:PORT")]
    InvalidSocket { text: String },
    #[error("invalid address `{text}`: expected ADDRESS:PORT, such as 0.0.0.0:7400 or [::]:7400")]
    InvalidListen { text: String },
    #[error("invalid port 0 in `{text}`: expected 1 to 65535, because peers must know the port")]
    ZeroPort { text: String },
    #[error("`{address}` cannot be reached from another machine")]
    Unspecified { address: SocketAddr },
    #[error("invalid `{text}`: expected `[192.0.2.1]:tcp:80` or `FWM 7`")]
    InvalidKeepalivedEndpoint { text: String },
    #[error("invalid URL `{text}`: {cause}")]
    InvalidUrl { text: String, cause: InvalidUri },
    #[error("`{text}` is not of the form http://HOST:PORT")]
    NotHttp { text: String },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum DurationError {
    #[error("invalid duration `{text}`: expected {} to 1h, such as 2s", duration(*min))]
    Invalid { text: String, min: Duration },
    #[error("invalid duration `{text}`: expected a value such as 720h or 90m")]
    InvalidLifetime { text: String },
    #[error("invalid duration `{text}`: expected 10s to 8760h")]
    LifetimeOutOfRange { text: String },
    #[error("{millis} is out of range: 0 to {}", max.as_millis())]
    MillisOutOfRange { millis: i64, max: Duration },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error(
        "invalid program `{program}`: expected an absolute path, with each argument as a separate string"
    )]
    NotAbsolute { program: String },
    #[error("invalid program `{program}`: expected an absolute path, or a name in PATH")]
    NotAbsoluteOrBareName { program: String },
    #[error("the placeholder {placeholder} is not available in this kind of script")]
    PlaceholderUnavailable { placeholder: &'static str },
    #[error("{placeholder} cannot be part of the program's path")]
    PlaceholderInProgram { placeholder: &'static str },
    #[error(
        "{placeholder} cannot be used inside a shell command string; pass it as an argument: \
         [\"sh\", \"-c\", \"check $1\", \"sh\", \"{placeholder}\"]"
    )]
    PlaceholderInShellCommand { placeholder: &'static str },
}
