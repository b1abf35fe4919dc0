//! Formats an error together with its causes.

/// Joins an error and its sources: `cannot add service TCP 192.0.2.1:80: EEXIST: File exists`.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    std::iter::successors(error.source(), |error| error.source())
        .fold(error.to_string(), |text, source| format!("{text}: {source}"))
}
