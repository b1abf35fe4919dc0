//! Metric samples and their constructors.

/// One value with its labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    pub labels: Vec<(&'static str, String)>,
    /// The value in the metric's unit.
    pub value: f64,
}

pub(super) type Labels = Vec<(&'static str, String)>;

#[expect(
    clippy::cast_precision_loss,
    reason = "both exporters carry doubles; a count is exact up to 2^53"
)]
pub(super) const fn new_sample(labels: Labels, value: u64) -> Sample {
    Sample { labels, value: value as f64 }
}

pub(super) fn value_sample(value: u64) -> Vec<Sample> {
    vec![new_sample(Vec::new(), value)]
}

pub(super) fn count_sample(value: usize) -> Vec<Sample> {
    value_sample(u64::try_from(value).unwrap_or(u64::MAX))
}

pub(super) fn bool_sample(value: bool) -> Vec<Sample> {
    value_sample(u64::from(value))
}

pub(super) fn labelled_sample(labels: &[(&'static str, &str)], value: impl Into<f64>) -> Sample {
    let labels = labels.iter().map(|(key, text)| (*key, (*text).to_owned())).collect();
    Sample { labels, value: value.into() }
}
