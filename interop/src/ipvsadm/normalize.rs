//! Normalizes ipvsadm command lines from scripts, including port names, to the format of `ipvsadm -Sn`.

/// The result of normalizing one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// The line in the format of `ipvsadm -Sn`. It has not been validated.
    Command(String),
    /// A command that clears the table (`-C`).
    Clear,
    /// The line has a host or port name that may resolve differently on each machine. Holds the error message.
    Named(String),
}

const ENDPOINT_OPTIONS: [&str; 7] =
    ["-t", "--tcp-service", "-u", "--udp-service", "--sctp-service", "-r", "--real-server"];

/// Commonly load-balanced ports, by the names that `/etc/services` gives them on every distribution.
#[rustfmt::skip]
const WELL_KNOWN_PORTS: [(&str, u16); 42] = [
    ("ftp", 21), ("ssh", 22), ("telnet", 23), ("smtp", 25), ("domain", 53), ("tftp", 69), ("http", 80), ("www", 80),
    ("kerberos", 88), ("pop3", 110), ("sunrpc", 111), ("nntp", 119), ("ntp", 123), ("imap2", 143), ("imap", 143),
    ("snmp", 161), ("ldap", 389), ("https", 443), ("submissions", 465), ("smtps", 465), ("syslog", 514),
    ("submission", 587), ("ldaps", 636), ("domain-s", 853), ("rsync", 873), ("imaps", 993), ("pop3s", 995),
    ("openvpn", 1194), ("ms-sql-s", 1433), ("radius", 1812), ("radius-acct", 1813), ("nfs", 2049), ("mysql", 3306),
    ("ms-wbt-server", 3389), ("sip", 5060), ("sip-tls", 5061), ("xmpp-client", 5222), ("postgresql", 5432),
    ("amqps", 5671), ("amqp", 5672), ("http-alt", 8080), ("webcache", 8080),
];

/// Normalizes a line: strips the program name, splits combined flags, and resolves well-known port names.
pub(crate) fn rule(line: &str) -> Rule {
    let mut input = line.split_ascii_whitespace().peekable();
    input.next_if(|word| word.rsplit('/').next() == Some("ipvsadm"));
    let mut words: Vec<String> = Vec::new();
    match input.next() {
        None | Some("-C" | "--clear") => {
            return Rule::Clear;
        }
        // `-At` is `-A -t`.
        Some(first) => match first.strip_prefix('-') {
            Some(letters)
                if letters.len() > 1 && letters.bytes().all(|it| it.is_ascii_alphabetic()) =>
            {
                words.extend(letters.chars().map(|letter| format!("-{letter}")));
            }
            Some(_) | None => words.push(first.to_owned()),
        },
    }
    for word in input {
        if words.last().is_some_and(|option| ENDPOINT_OPTIONS.contains(&option.as_str())) {
            let Some(endpoint) = resolve_port_name(word) else {
                return Rule::Named(format!(
                    "`{word}` is a name, not a number: save the table with `ipvsadm -Sn`"
                ));
            };
            words.push(endpoint);
        } else {
            words.push(word.to_owned());
        }
    }
    Rule::Command(words.join(" "))
}

/// Replaces a well-known port name with its number. Returns `None` for a host name or any other port name.
fn resolve_port_name(endpoint: &str) -> Option<String> {
    let is_name =
        |text: &str| text.starts_with(|c: char| c.is_ascii_alphabetic()) && !text.contains(':');
    let (address, port) = match endpoint.rsplit_once(':') {
        Some((address, port)) if !port.ends_with(']') => (address, Some(port)),
        Some(_) | None => (endpoint, None),
    };
    if is_name(address) {
        return None;
    }
    match port.filter(|port| is_name(port)) {
        None => Some(endpoint.to_owned()),
        Some(name) => {
            let (_, port) = WELL_KNOWN_PORTS.iter().find(|(known, _)| *known == name)?;
            Some(format!("{address}:{port}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_lines_are_normalized_to_saved_table_format() {
        let command = |line: &str| Rule::Command(line.to_owned());
        let name_error = |word| {
            Rule::Named(format!(
                "`{word}` is a name, not a number: save the table with `ipvsadm -Sn`"
            ))
        };
        #[rustfmt::skip]
        let cases = [
            ("-A -t 192.0.2.5:80 -s rr",              command("-A -t 192.0.2.5:80 -s rr")),
            ("/usr/sbin/ipvsadm -A -u 192.0.2.5:53",  command("-A -u 192.0.2.5:53")),
            ("ipvsadm -at 192.0.2.5:http -r 192.0.2.6:www -m", command("-a -t 192.0.2.5:80 -r 192.0.2.6:80 -m")),
            ("-a -t [2001:db8::5]:imaps -r [2001:db8::6]:993", command("-a -t [2001:db8::5]:993 -r [2001:db8::6]:993")),
            ("ipvsadm --add-service -f 7",            command("--add-service -f 7")),
            ("ipvsadm -C",                            Rule::Clear),
            ("-A -t mail.example:25",                 name_error("mail.example:25")),
            ("-A -t 192.0.2.5:gopher",                name_error("192.0.2.5:gopher")),
        ];
        for (line, expected) in cases {
            assert_eq!(rule(line), expected, "{line}");
        }
    }
}
