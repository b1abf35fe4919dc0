//! The line protocol between snmpd and a `pass_persist` program; see snmpd.conf(5).

use std::io::{self, BufRead, Write};

use lvsmesh_interop::snmp::{Mib, Value};

#[derive(Debug)]
pub(super) enum Request {
    Get(Vec<u32>),
    GetNext(Vec<u32>),
}

impl Request {
    pub(super) fn look_up(self, mib: &Mib) -> Option<(Vec<u32>, Value)> {
        match self {
            Self::Get(oid) => mib.get(&oid).map(|value| (oid, value)),
            Self::GetNext(oid) => mib.get_next(&oid),
        }
    }
}

/// Answers requests until the input ends, or snmpd sends an empty line.
pub(super) fn serve(
    input: impl BufRead,
    mut output: impl Write,
    mut look_up: impl FnMut(Request) -> Option<(Vec<u32>, Value)>,
) -> io::Result<()> {
    let mut lines = input.split(b'\n');
    // The value of a `set` may have any bytes.
    let mut next_line = || {
        let line = lines.next().transpose()?.unwrap_or_default();
        io::Result::Ok(String::from_utf8_lossy(&line).trim().to_ascii_lowercase())
    };
    let mut was_set = false;
    loop {
        let command = next_line()?;
        let follows_set = std::mem::replace(&mut was_set, command == "set");
        let response = match command.as_str() {
            // snmpd ends a `set` with an empty line.
            "" if follows_set => continue,
            "" => return Ok(()),
            "ping" => "PONG\n".to_owned(),
            "get" => {
                format_object(parse_oid(&next_line()?).map(Request::Get).and_then(&mut look_up))
            }
            "getnext" => {
                format_object(parse_oid(&next_line()?).map(Request::GetNext).and_then(&mut look_up))
            }
            "set" => {
                let _oid_and_value = (next_line()?, next_line()?);
                "not-writable\n".to_owned()
            }
            _ => format_object(None),
        };
        output.write_all(response.as_bytes())?;
        output.flush()?;
    }
}

fn parse_oid(text: &str) -> Option<Vec<u32>> {
    text.trim_prefix('.').split('.').map(|part| part.parse().ok()).collect()
}

fn format_object(object: Option<(Vec<u32>, Value)>) -> String {
    let Some((oid, value)) = object else { return "NONE\n".to_owned() };
    let oid: Vec<String> = oid.iter().map(u32::to_string).collect();
    let (kind, text) = match value {
        Value::Integer(number) => ("integer", number.to_string()),
        Value::Gauge(number) => ("gauge", number.to_string()),
        Value::Counter32(number) => ("counter", number.to_string()),
        Value::Counter64(number) => ("counter64", number.to_string()),
        // Also for text, which then cannot end the line early.
        Value::Octets(bytes) => {
            let pairs: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            ("octet", pairs.join(" "))
        }
    };
    format!(".{}\n{kind}\n{text}\n", oid.join("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converse(input: &[u8]) -> String {
        let (mib, mut output) = (Mib::empty("a\nb".into()), Vec::new());
        serve(input, &mut output, |request| request.look_up(&mib)).unwrap();
        String::from_utf8(output).unwrap()
    }

    #[test]
    fn reads_are_answered_until_an_empty_line() {
        let version = ".1.3.6.1.4.1.9586.100.5.1.1.0";
        let input = format!("PING\ngetnext\n.1.3\nget\n{version}\ngetnext\n{version}\n\nPING\n");
        let object = format!("{version}\noctet\n61 0a 62\n");
        assert_eq!(converse(input.as_bytes()), format!("PONG\n{object}{object}NONE\n"));
    }

    #[test]
    fn writes_and_invalid_requests_get_one_line_each() {
        let input = b"set\n.1.3\nstring \"\xff\"\n\nget\n.1.x\nget\n.1.4294967296\nwalk\nPING\nget";
        assert_eq!(converse(input), "not-writable\nNONE\nNONE\nNONE\nPONG\nNONE\n");
    }
}
