//! Tab completion in real shells, against a live fleet.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_2, RS_1};
use lvsmesh_tests::process::binary_path;
use lvsmesh_tests::{Fleet, eventually};

/// An interactive shell on a pseudo-terminal that `script` creates.
struct Shell {
    child: Child,
    stdin: ChildStdin,
    screen_log: PathBuf,
    /// Number of bytes of `screen_log` that have been checked.
    read_offset: usize,
}

impl Shell {
    /// `set_up` is the command that loads lvsctl's completion script.
    fn start(fleet: &Fleet, shell: &str, set_up: &str) -> Self {
        let home = &fleet.ctl.directory;
        let screen_log = home.join(shell.split(' ').next().expect("it has a name"));
        let command = format!("stty rows 50 cols 200; exec {shell}");
        let programs = binary_path("lvsctl");
        let programs = programs.parent().expect("it is in a directory").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut script = Command::new("script");
        script.args(["--quiet", "--flush", "--command", &command]).arg(&screen_log);
        script.current_dir(home).env_clear().env("HOME", home).env("TERM", "xterm");
        script.env("PATH", format!("{programs}:{path}")).env("PS1", "> ").env("LANG", "C.UTF-8");
        script.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child =
            fleet.ctl.namespace.spawn_process(&mut script).expect("script is installed");
        let stdin = child.stdin.take().expect("it is piped");
        let mut shell = Self { child, stdin, screen_log, read_offset: 0 };
        shell.send_keys(&format!("{set_up}; echo set''up\n"));
        shell.wait_for_output(&["setup"]);
        shell
    }

    fn send_keys(&mut self, keys: &str) {
        self.stdin.write_all(keys.as_bytes()).expect("the shell reads");
        self.stdin.flush().expect("the shell reads");
    }

    /// Returns the output after `read_offset`, without terminal escape sequences.
    fn unread_output(&self) -> String {
        let screen = std::fs::read(&self.screen_log).unwrap_or_default();
        let text = String::from_utf8_lossy(screen.get(self.read_offset..).unwrap_or_default())
            .into_owned();
        let mut plain = String::new();
        let mut rest = text.chars();
        while let Some(c) = rest.next() {
            match c {
                '\x1b' => match rest.next() {
                    Some('[') => _ = rest.find(|c| ('@'..='~').contains(c)),
                    Some(']') => _ = rest.find(|c| *c == '\x07'),
                    Some(_) | None => {}
                },
                c => plain.push(c),
            }
        }
        plain
    }

    fn wait_for_output(&mut self, words: &[&str]) {
        let found = || words.iter().all(|word| self.unread_output().contains(word)).then_some(());
        if lvsmesh_tests::timing::poll_until(Duration::from_secs(20), found).is_none() {
            panic!("{words:?} are not all in {:?}", self.unread_output());
        }
        self.read_offset = std::fs::read(&self.screen_log).map_or(0, |screen| screen.len());
    }

    /// Types `line` and a Tab, waits for `words` to appear, and clears the line.
    fn assert_completes(&mut self, line: &str, words: &[&str]) {
        self.send_keys(line);
        self.wait_for_output(&[line.rsplit(' ').next().unwrap_or_default()]);
        self.send_keys("\t");
        self.wait_for_output(words);
        self.send_keys("\x15");
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[test]
fn each_shell_completes_names_from_the_live_fleet() {
    let fleet = Fleet::start();
    fleet.apply(&Document::reference("0s"));
    eventually("the real servers are known", Duration::from_secs(20), || {
        let status = fleet.ctl.status()?;
        (status.services.first()?.total == 2).then_some(())
    });
    let home = &fleet.ctl.directory;
    let files = fleet.ctl.identity.as_ref().expect("it has a certificate");
    let config = format!(
        "endpoints: [{}]\nca: {}\ncert: {}\nkey: {}\n",
        fleet.ctl.endpoints.join(", "),
        files.ca.display(),
        files.cert.display(),
        files.key.display()
    );
    std::fs::create_dir_all(home.join(".config/lvsmesh")).expect("the lab is writable");
    std::fs::write(home.join(".config/lvsmesh/config.yaml"), config).expect("the lab is writable");

    let endpoint = format!("{}:80", RS_1.1);
    let shells = [
        (
            "bash --norc --noprofile -i",
            "bind 'set show-all-if-ambiguous on'; source <(lvsctl completion bash)",
        ),
        ("zsh -f -i", "autoload -Uz compinit; compinit -u -D; source <(lvsctl completion zsh)"),
        ("fish --no-config --interactive", "lvsctl completion fish | source"),
    ];
    for (shell, set_up) in shells {
        let mut shell = Shell::start(&fleet, shell, set_up);
        shell.assert_completes("lvsctl undr", &["ain"]);
        shell.assert_completes("lvsctl drain ", &[RS_1.0, LVS_2.0, &endpoint]);
        // The shell first completes the common prefix.
        shell.assert_completes("lvsctl failover --to ", &["lvs-"]);
        shell.assert_completes("lvsctl explain ", &["web"]);
        // Bash treats the colon as a word boundary.
        shell.assert_completes(&format!("lvsctl explain web {}:", RS_1.1), &["80"]);
        shell.assert_completes("lvsctl rollback ", &["1"]);
        shell.assert_completes("lvsctl apply -f docum", &["ent.yaml"]);
        // An unreachable endpoint must not print an error.
        shell.assert_completes("lvsctl --endpoint 192.168.3.99 drain ", &[]);
        shell.assert_completes("lvsctl context use def", &["ault"]);
        let screen = std::fs::read(&shell.screen_log).expect("it has a screen");
        let screen = String::from_utf8_lossy(&screen);
        assert!(!screen.contains("error"), "{screen}");
    }
}
