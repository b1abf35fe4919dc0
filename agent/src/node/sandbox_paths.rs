//! Files that a unit of systemd keeps from the agent: they are there for everybody else, and "no such file" puzzles whoever looks.
//!
//! *In*: a path. *Out*: the unit's setting that hides it. The mounts of this process tell (`proc_pid_mountinfo(5)`): systemd puts an empty directory over what
//! `ProtectHome=` and `InaccessiblePaths=` name, and one of its own over what `PrivateTmp=` does.

use std::path::Path;

/// Why the agent cannot see that path, for the end of an error; `None`: the unit does not hide it.
#[must_use]
pub fn why(path: &Path) -> Option<String> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").ok()?;
    let (place, setting) = setting(&mounts, path)?;
    Some(format!(
        "the systemd unit hides {place} from the agent ({setting}): move the file, or change the unit"
    ))
}

/// The directory that is hidden, and by what.
fn setting<'a>(mounts: &'a str, path: &Path) -> Option<(&'a str, &'static str)> {
    mounts.lines().find_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let (root, place) = (fields.next()?, fields.next()?);
        let setting = if root.ends_with("/systemd/inaccessible/dir") {
            "ProtectHome"
        } else if root.contains("/systemd-private-") {
            "PrivateTmp"
        } else {
            return None;
        };
        path.starts_with(place).then_some((place, setting))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of an agent that Debian 12's systemd runs.
    const MOUNTS: &str = "\
571 433 8:1 / / ro,relatime shared:354 master:1 - ext4 /dev/sda1 rw
610 571 0:25 /systemd/inaccessible/dir /home ro,nosuid,nodev,noexec shared:393 master:12 - tmpfs tmpfs rw,size=401952k,mode=755
613 571 0:25 /systemd/inaccessible/dir /root ro,nosuid,nodev,noexec shared:396 master:12 - tmpfs tmpfs rw,size=401952k,mode=755
614 571 8:1 /tmp/systemd-private-0c1d-lvs-agent.service-Xq3/tmp /tmp rw,relatime shared:397 master:1 - ext4 /dev/sda1 rw
615 571 8:1 /var/tmp/systemd-private-0c1d-lvs-agent.service-9mL/tmp /var/tmp rw,relatime shared:398 master:1 - ext4 /dev/sda1 rw
";

    #[test]
    fn the_setting_that_hides_a_file_is_named() {
        #[rustfmt::skip]
        let cases = [
            ("/home/ann/node.pem",    Some(("/home", "ProtectHome"))),
            ("/root/node.key",        Some(("/root", "ProtectHome"))),
            ("/tmp/web.json",         Some(("/tmp", "PrivateTmp"))),
            ("/var/tmp/web.json",     Some(("/var/tmp", "PrivateTmp"))),
            ("/homes/node.pem",       None),
            ("/etc/lvsmesh/node.pem", None),
        ];
        for (path, expected) in cases {
            assert_eq!(setting(MOUNTS, Path::new(path)), expected, "{path}");
        }
        assert_eq!(why(Path::new("/nowhere")), None, "no unit runs this test");
    }
}
