//! Explains "no such file" errors for files that exist but that the systemd unit hides from the agent.
//!
//! The responsible setting is found in this process's mounts (`proc_pid_mountinfo(5)`). systemd mounts an empty
//! directory over the paths of `ProtectHome=` and `InaccessiblePaths=`, and a private directory over those of
//! `PrivateTmp=`.

use std::path::Path;

/// Returns an explanation to append to an error if the systemd unit hides `path`, and `None` otherwise.
#[must_use]
pub fn hidden_path_hint(path: &Path) -> Option<String> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").ok()?;
    let (mount_point, setting) = find_hiding_setting(&mounts, path)?;
    Some(format!(
        "the systemd unit hides {mount_point} from the agent ({setting}): move the file, or change the unit"
    ))
}

/// Returns the hidden directory that contains `path`, and the unit setting that hides it.
fn find_hiding_setting<'a>(mounts: &'a str, path: &Path) -> Option<(&'a str, &'static str)> {
    mounts.lines().find_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let (root, mount_point) = (fields.next()?, fields.next()?);
        let setting = if root.ends_with("/systemd/inaccessible/dir") {
            "ProtectHome"
        } else if root.contains("/systemd-private-") {
            "PrivateTmp"
        } else {
            return None;
        };
        path.starts_with(mount_point).then_some((mount_point, setting))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mounts of an agent that runs under Debian 12's systemd.
    const MOUNTS: &str = "\
571 433 8:1 / / ro,relatime shared:354 master:1 - ext4 /dev/sda1 rw
610 571 0:25 /systemd/inaccessible/dir /home ro,nosuid,nodev,noexec shared:393 master:12 - tmpfs tmpfs rw,size=401952k,mode=755
613 571 0:25 /systemd/inaccessible/dir /root ro,nosuid,nodev,noexec shared:396 master:12 - tmpfs tmpfs rw,size=401952k,mode=755
614 571 8:1 /tmp/systemd-private-0c1d-lvs-agent.service-Xq3/tmp /tmp rw,relatime shared:397 master:1 - ext4 /dev/sda1 rw
615 571 8:1 /var/tmp/systemd-private-0c1d-lvs-agent.service-9mL/tmp /var/tmp rw,relatime shared:398 master:1 - ext4 /dev/sda1 rw
";

    #[test]
    fn hidden_path_maps_to_its_systemd_setting() {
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
            assert_eq!(find_hiding_setting(MOUNTS, Path::new(path)), expected, "{path}");
        }
        assert_eq!(hidden_path_hint(Path::new("/nowhere")), None, "no unit runs this test");
    }
}
