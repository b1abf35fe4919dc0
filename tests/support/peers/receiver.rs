//! Rotel, an OTLP receiver.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::{start_process, venv_with_package};
use crate::lab::{Lab, Node};
use crate::process::Process;
use crate::timing;

/// A running OTLP receiver (Rotel), from the Python virtual environment that `tests/run` creates.
#[derive(Debug)]
pub struct OtlpReceiver {
    process: Process,
    pub grpc_endpoint: String,
    pub http_endpoint: String,
}

impl OtlpReceiver {
    /// Starts the receiver and waits up to 20 s (scaled) until it listens.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node) -> Self {
        let (grpc, http) = (format!("{}:4317", node.address), format!("{}:4318", node.address));
        let mut command = Command::new(rotel_path());
        command.args(["start", "--otlp-grpc-endpoint", &grpc, "--otlp-http-endpoint", &http]);
        command.args(["--exporter", "blackhole", "--debug-log-verbosity", "detailed"]);
        command
            .args(["traces", "metrics", "logs"].iter().flat_map(|signal| ["--debug-log", signal]));
        let process =
            start_process(node, "rotel", &mut command, lab.directory(&node.name).join("rotel.log"));
        timing::eventually("the OTLP receiver listens", Duration::from_secs(20), || {
            node.namespace.run_inside(|| std::net::TcpStream::connect(&grpc)).ok()
        });
        Self {
            process,
            grpc_endpoint: format!("http://{grpc}"),
            http_endpoint: format!("http://{http}"),
        }
    }

    /// Returns the spans received so far.
    #[must_use]
    pub fn spans(&self) -> Vec<Span> {
        parse_spans(&self.process.output())
    }

    /// Returns the names of the metrics received so far.
    #[must_use]
    pub fn metric_names(&self) -> BTreeSet<String> {
        let output = self.process.output();
        output
            .lines()
            .filter_map(|line| Some(line.trim().strip_prefix("-> Name: ")?.into()))
            .collect()
    }

    /// Returns the log records received so far.
    #[must_use]
    pub fn logs(&self) -> Vec<LogRecord> {
        parse_logs(&self.process.output())
    }

    /// Returns the numbers of batches of traces, metrics and logs whose resource has this `service.name`.
    #[must_use]
    pub fn count_batches(&self, service: &str) -> [usize; 3] {
        let (output, attribute) = (self.process.output(), format!("service.name: Str({service})"));
        ["ResourceSpans #", "ResourceMetrics #", "ResourceLog #"].map(|heading| {
            let resources = output.split(heading).skip(1).filter_map(|it| it.split("Scope").next());
            resources.filter(|resource| resource.contains(&attribute)).count()
        })
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }
}

/// A log record, parsed from the receiver's output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogRecord {
    /// The resource's `service.instance.id`.
    pub node: String,
    pub severity: String,
    pub message: String,
    /// Trace ID, in hexadecimal. May be empty.
    pub trace: String,
    pub attributes: BTreeMap<String, String>,
}

/// A span, parsed from the receiver's output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// Trace ID, in hexadecimal.
    pub trace: String,
    /// Span ID, in hexadecimal.
    pub id: String,
    /// Parent span ID, in hexadecimal. Empty for a root span.
    pub parent: String,
    pub name: String,
    /// Start time, in nanoseconds since the Unix epoch.
    pub start: String,
    /// End time, in nanoseconds since the Unix epoch.
    pub end: String,
    pub attributes: BTreeMap<String, String>,
    /// Resource attributes, such as `service.name` and `service.instance.id`.
    pub resource: BTreeMap<String, String>,
}

fn rotel_path() -> PathBuf {
    let root = venv_with_package("rotel");
    let pythons = std::fs::read_dir(root.join("lib")).into_iter().flatten().filter_map(Result::ok);
    let found = pythons
        .map(|python| python.path().join("site-packages/rotel/rotel-agent"))
        .find(|file| file.is_file());
    found.unwrap_or_else(|| panic!("no rotel in {}", root.display()))
}

/// Parses a line such as `-> service.instance.id: Str(lvs-1)`, without the type.
fn parse_attribute(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix("-> ")?.split_once(": ")?;
    let untyped = value.split_once('(').and_then(|(_, value)| value.strip_suffix(')'));
    Some((name, untyped.unwrap_or(value)))
}

fn parse_logs(text: &str) -> Vec<LogRecord> {
    let mut logs = Vec::new();
    for batch in text.split("ResourceLog #").skip(1) {
        let mut parts = batch.split("LogRecord #").map(|part| part.lines().map(str::trim));
        let mut resource = parts.next().into_iter().flatten().filter_map(parse_attribute);
        let node = resource.find(|(name, _)| *name == "service.instance.id").unwrap_or_default().1;
        for lines in parts {
            let mut record = LogRecord { node: node.to_owned(), ..LogRecord::default() };
            for line in lines.take_while(|line| !line.starts_with("Resource")) {
                if let Some((name, value)) = parse_attribute(line) {
                    record.attributes.insert(name.to_owned(), value.to_owned());
                } else if let Some(body) = line.strip_prefix("Body: Str(") {
                    body.strip_suffix(')').unwrap_or(body).clone_into(&mut record.message);
                } else if let Some(severity) = line.strip_prefix("SeverityText: ") {
                    severity.clone_into(&mut record.severity);
                } else if let Some(trace) = line.strip_prefix("Trace ID") {
                    trace.trim_start_matches([' ', ':']).clone_into(&mut record.trace);
                }
            }
            logs.push(record);
        }
    }
    logs
}

/// Parses the spans that Rotel prints with `--debug-log-verbosity detailed`.
fn parse_spans(text: &str) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    let mut resource = BTreeMap::new();
    let mut in_resource = false;
    let mut in_spans = false;
    for line in text.lines().map(str::trim) {
        if line.starts_with("Resource") && line.contains(" #") {
            in_spans = line.starts_with("ResourceSpans");
        }
        if !in_spans {
            continue;
        }
        if line.starts_with("ResourceSpans #") {
            resource = BTreeMap::new();
            in_resource = true;
        } else if line.starts_with("ScopeSpans #") {
            in_resource = false;
        } else if line.starts_with("Span #") {
            spans.push(Span { resource: resource.clone(), ..Span::default() });
        } else if let Some((name, value)) = parse_attribute(line) {
            let attributes = if in_resource {
                Some(&mut resource)
            } else {
                spans.last_mut().map(|span| &mut span.attributes)
            };
            if let Some(attributes) = attributes {
                attributes.insert(name.to_owned(), value.to_owned());
            }
        } else if let (Some((name, value)), Some(span)) = (line.split_once(':'), spans.last_mut()) {
            let field = match name.trim() {
                "Trace ID" => &mut span.trace,
                "Parent ID" => &mut span.parent,
                "ID" => &mut span.id,
                "Name" => &mut span.name,
                "Start time" => &mut span.start,
                "End time" => &mut span.end,
                _ => continue,
            };
            value.trim().clone_into(field);
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shortened output of Rotel 0.0.1a15 with `--debug-log traces --debug-log-verbosity detailed`.
    const SAMPLE_OUTPUT: &str = "ResourceSpans #0
Resource SchemaURL:
Resource attributes:
     -> service.instance.id: Str(lvs-1)
     -> service.name: Str(lvs-agent)
ScopeSpans #0
ScopeSpans SchemaURL:
InstrumentationScope x
Span #0
    Trace ID       : 4d356d8af8302d0261cf89d6ba41ca44
    Parent ID      : 16a3e12c21d57277
    ID             : 9888a846f6c4ab27
    Name           : raft.propose
    Kind           : SPAN_KIND_INTERNAL
Start time: 1795374199403854460
    Status code    : STATUS_CODE_UNSET
    Status message :
Attributes:
     -> revision: Int(3)
ResourceLog #0
LogRecord #0
SeverityText: INFO
Body: Str(revision 3 applied)
    Trace ID       : 4d356d8af8302d0261cf89d6ba41ca44
    Span ID        : 9888a846f6c4ab27
LogRecord #1
Body: Str(started)
    Trace ID       :
";

    #[test]
    fn parses_log_message_with_trace_id() {
        let logs = parse_logs(SAMPLE_OUTPUT);
        assert_eq!(
            Vec::from_iter(logs.iter().map(|it| (it.message.as_str(), it.trace.as_str()))),
            [("revision 3 applied", "4d356d8af8302d0261cf89d6ba41ca44"), ("started", "")]
        );
    }

    #[test]
    fn parses_span_with_parent_and_resource() {
        let spans = parse_spans(SAMPLE_OUTPUT);
        assert_eq!(spans.len(), 1);
        assert_eq!(spans[0].name, "raft.propose");
        assert_eq!(spans[0].trace, "4d356d8af8302d0261cf89d6ba41ca44");
        assert_eq!(
            (spans[0].id.as_str(), spans[0].parent.as_str()),
            ("9888a846f6c4ab27", "16a3e12c21d57277")
        );
        assert_eq!(spans[0].resource["service.instance.id"], "lvs-1");
        assert_eq!(spans[0].attributes["revision"], "3");
    }
}
