//! What the Tab key offers in real shells, beside a live fleet.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_2, RS_1};
use lvsmesh_tests::process::binary_path;
use lvsmesh_tests::{Fleet, eventually};

/// A shell on a terminal of its own, which `script` makes.
struct Shell {
    child: Child,
    keys: ChildStdin,
    screen: PathBuf,
    /// So much of the screen was looked at.
    seen: usize,
}

impl Shell {
    /// `set_up` reads the script that lvsctl prints for the shell.
    fn start(fleet: &Fleet, shell: &str, set_up: &str) -> Self {
        let home = &fleet.ctl.directory;
        let screen = home.join(shell.split(' ').next().expect("it has a name"));
        let command = format!("stty rows 50 cols 200; exec {shell}");
        let programs = binary_path("lvsctl");
        let programs = programs.parent().expect("it is in a directory").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut script = Command::new("script");
        script.args(["--quiet", "--flush", "--command", &command]).arg(&screen);
        script.current_dir(home).env_clear().env("HOME", home).env("TERM", "xterm");
        script.env("PATH", format!("{programs}:{path}")).env("PS1", "> ").env("LANG", "C.UTF-8");
        script.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child =
            fleet.ctl.namespace.spawn_process(&mut script).expect("script is installed");
        let keys = child.stdin.take().expect("it is piped");
        let mut shell = Self { child, keys, screen, seen: 0 };
        shell.press(&format!("{set_up}; echo set''up\n"));
        shell.shows(&["setup"]);
        shell
    }

    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).expect("the shell reads");
        self.keys.flush().expect("the shell reads");
    }

    /// What came on the screen since the last look, without colours and the like.
    fn news(&self) -> String {
        let screen = std::fs::read(&self.screen).unwrap_or_default();
        let text =
            String::from_utf8_lossy(screen.get(self.seen..).unwrap_or_default()).into_owned();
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

    fn shows(&mut self, words: &[&str]) {
        let found = || words.iter().all(|word| self.news().contains(word)).then_some(());
        if lvsmesh_tests::pace::poll_until(Duration::from_secs(20), found).is_none() {
            panic!("{words:?} are not all in {:?}", self.news());
        }
        self.seen = std::fs::read(&self.screen).map_or(0, |screen| screen.len());
    }

    /// Types the line and a Tab, and takes it back.
    fn offers(&mut self, line: &str, words: &[&str]) {
        self.press(line);
        self.shows(&[line.rsplit(' ').next().unwrap_or_default()]);
        self.press("\t");
        self.shows(words);
        self.press("\x15");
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
fn each_shell_offers_the_names_that_the_fleet_has() {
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

    let both = format!("{}:80", RS_1.1);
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
        shell.offers("lvsctl undr", &["ain"]);
        shell.offers("lvsctl drain ", &[RS_1.0, LVS_2.0, &both]);
        // What all have in common comes first.
        shell.offers("lvsctl failover --to ", &["lvs-"]);
        shell.offers("lvsctl explain ", &["web"]);
        // Bash takes the colon for the end of a word.
        shell.offers(&format!("lvsctl explain web {}:", RS_1.1), &["80"]);
        shell.offers("lvsctl rollback ", &["1"]);
        shell.offers("lvsctl apply -f docum", &["ent.yaml"]);
        // Nobody is there, and nothing is said of it.
        shell.offers("lvsctl --endpoint 192.168.3.99 drain ", &[]);
        shell.offers("lvsctl context use def", &["ault"]);
        let screen = std::fs::read(&shell.screen).expect("it has a screen");
        let screen = String::from_utf8_lossy(&screen);
        assert!(!screen.contains("error"), "{screen}");
    }
}
